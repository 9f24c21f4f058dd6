// A repeated import is a three-way merge of Traefik's settings, the edge's settings, and the last import.
import { isJsonObject } from '#mesh/base/json.ts'
import { defaultLimit } from '#model/labels/limits.ts'
import { edgeSettingRows } from '#model/edge/setting-rows.ts'
import { defaultsOf, hasImportedTraefik, type EdgeSettings } from '#model/edge/settings.ts'

/** The settings that an import writes. The API leaves the other settings as they are. */
export type ImportedSettings = Partial<Omit<EdgeSettings, 'Enabled'>>

/** The result of `mergeImport`. Its lists name settings by their flags, such as `trust`. */
export interface MergedImport {
  readonly settings: ImportedSettings
  /** Changed only on the edge. `settings` leaves them out. */
  readonly kept: readonly string[]
  /** Changed on both sides. `settings` has Traefik's values. */
  readonly conflicts: readonly string[]
}

/** The settings that no other command changes. */
const importOnly: ReadonlySet<string> = new Set([
  'RuleSyntax',
  'TraefikReach',
  'TraefikLabels',
  'UsersFiles',
])

/** What messages call the settings that have no flag of their own. */
const namesWithoutFlag: Readonly<Record<string, string>> = {
  Dynamic: 'dynamic-file',
  ExposedByDefault: 'services.exposed-by-default',
  Network: 'services.network',
  ServiceConstraints: 'services.constraints',
}

/** Returns a text that is equal for equal settings, and empty for a setting that is off or absent. */
function canonicalText(value: unknown): string {
  const sorted = JSON.stringify(value || '', (_, child: unknown) =>
    isJsonObject(child)
      ? Object.fromEntries(Object.entries(child).sort(([a], [b]) => (a < b ? -1 : 1)))
      : child,
  )
  return ['""', '[]', '{}'].includes(sorted) ? '' : sorted
}

function filterFields<T extends object>(
  object: T,
  isWanted: (key: keyof T & string) => boolean,
): T {
  return Object.fromEntries(
    Object.entries(object).filter(([key]) => isWanted(key as keyof T & string)),
  ) as T
}

/**
 * Leaves out of an import each setting that only the edge has changed since the last import.
 *
 * @param digestOf - A hash function. The last import is stored as digests, because its files are large.
 */
export function mergeImport(
  imported: ImportedSettings,
  edge: EdgeSettings,
  digestOf: (text: string) => string,
): MergedImport {
  const ImportDigests = { ...edge.ImportDigests }
  const kept: string[] = []
  const conflicts: string[] = []
  const isRepeat = hasImportedTraefik(edge)

  /** Records one setting, and returns whether the import writes it. */
  const merge = (name: string, inTraefik: unknown, inEdge: unknown): boolean => {
    const [theirs, ours] = [inTraefik, inEdge]
      .map(canonicalText)
      .map((text) => text && digestOf(text))
    const base = ImportDigests[name] ?? ''
    if (theirs) ImportDigests[name] = theirs
    else delete ImportDigests[name]

    if (!isRepeat || ours === theirs || ours === base) return true
    if (theirs === base) kept.push(name)
    else conflicts.push(name)
    return theirs !== base
  }

  const {
    EntryPoints = [],
    EntryPointDefaults = {},
    Limits = {},
    Containers = [],
    FileSource,
    ...plain
  } = imported
  const ports = EntryPoints.filter((entryPoint) => {
    const current = edge.EntryPoints.find(({ Name }) => Name === entryPoint.Name)
    return merge(`entrypoint.${entryPoint.Name}`, entryPoint, current)
  })
  const providers = Containers.filter((provider) => {
    const current = edge.Containers?.find(({ Node }) => Node === provider.Node)
    return merge(`containers.${provider.Node}`, provider, current)
  })

  const names = new Set([...edge.EntryPoints, ...ports].map(({ Name }) => Name))
  const defaults = Object.entries(EntryPointDefaults)
    .filter(([name]) => names.has(name))
    .map(
      ([name, fields]) =>
        [
          name,
          filterFields(fields, (key) =>
            merge(
              `entrypoint.${name}.${key.toLowerCase()}`,
              fields[key],
              defaultsOf(edge, name)[key],
            ),
          ),
        ] as const,
    )

  const written = filterFields(plain, (key) => {
    const name = namesWithoutFlag[key] ?? edgeSettingRows[key].flag ?? key
    return importOnly.has(key) || merge(name, plain[key], edge[key])
  })
  const settings = {
    ...written,
    // A watcher would overwrite a dynamic file that the edge keeps.
    ...(FileSource && written.Dynamic && { FileSource }),
    EntryPoints: ports,
    EntryPointDefaults: Object.fromEntries(defaults),
    Limits: filterFields(Limits, (key) =>
      merge(`limit.${key}`, Limits[key] !== defaultLimit && Limits[key], edge.Limits?.[key]),
    ),
    Containers: providers,
    ImportDigests,
  }
  return { settings, kept, conflicts }
}
