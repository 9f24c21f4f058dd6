// How a Traefik runs, and the sources of its static configuration.
import type { OptionEntry } from '#model/edge/read/traefik/options.ts'

/** A port of Traefik's container that its host publishes. */
export interface TraefikPort {
  readonly target: number
  readonly published: number
  readonly protocol: string
  /** The host address on which the port is published. Empty for all addresses of the host. */
  readonly address: string
}

/** A Traefik container or service, whatever defines it. */
export interface TraefikDeployment {
  readonly image: string
  /** Its entrypoint and command. */
  readonly args: readonly string[]
  readonly env: Readonly<Record<string, string>>
  /**
   * Its published ports. Null on the host's network or a macvlan, where clients reach every port.
   */
  readonly ports: readonly TraefikPort[] | null
  /** The edge gets its names as aliases, where the ports that it did not publish stay open. */
  readonly hasAliases?: boolean
  /** The placement constraints, if its ports are open only where it runs. */
  readonly constraints: readonly string[]
  readonly serviceLabels: Readonly<Record<string, string>>
  readonly containerLabels: Readonly<Record<string, string>>
}

/**
 * The messages that the translation of Traefik's configuration collects, by severity. Each begins
 * with Traefik's name of the option.
 */
export interface ImportRemarks {
  /** Options that have no counterpart, and without which the sites still work. */
  readonly notes: string[]
  /**
   * Problems with which the rest can be imported, but routes are closed or missing, or certificates
   * are not renewed.
   */
  readonly failures: { readonly option: string; readonly text: string }[]
  /** Options whose translation may lift a guard or break a site. They stop the import before any change. */
  readonly risks: { readonly option: string; readonly text: string }[]
  /** The options that this version does not know. Traefik adds options often, and any may be a guard. */
  readonly unknownOptions: string[]
  /** Problems that forbid the import until a flag is added. The settings assume that flag, so that the plan can name all else. */
  readonly obstacles: string[]
  /** Problems that forbid the whole import, and leave no settings to plan with. */
  readonly errors: string[]
}

/** Reads `--a.b=c`, `--a.b c` and `--a.b`, also with one dash. As in Traefik, a repeated flag makes a list. */
export function flagEntriesOf(args: readonly string[]): OptionEntry[] {
  const flags = new Map<string, readonly [string, string]>()
  for (const [at, arg] of args.entries()) {
    const [, path, value] = /^(?:--|-(?=\w+\.))([^=]+)(?:=(.*))?$/s.exec(arg) ?? []
    if (path === undefined) continue
    const next = args[at + 1] ?? '-'
    const text = value ?? (next.startsWith('-') ? 'true' : next)
    const earlier = flags.get(path.toLowerCase())?.[1]
    const isList = earlier !== undefined && /(?:ips|middlewares|sans|\.resolvers)$/i.test(path)
    flags.set(path.toLowerCase(), [path, isList ? `${earlier},${text}` : text])
  }
  return [...flags.values()]
}

/** Whether a command runs Traefik from a shell's script, which hides its flags and variables. */
export const isShellScript = (args: readonly string[]): boolean =>
  args.some(
    (arg, at) => /^-[a-z]*c$/.test(arg) && /traefik|entrypoint\.sh/.test(args[at + 1] ?? ''),
  )

const sections =
  /^TRAEFIK_(?:ACCESSLOG|API|CERTIFICATESRESOLVERS|CORE|ENTRYPOINTS|EXPERIMENTAL|GLOBAL|HOSTRESOLVER|LOG|METRICS|OCSP|PING|PROVIDERS|(?:TCP)?SERVERSTRANSPORT|SPIFFE|TRACING)(?:_|$)/i

/** Reads the `TRAEFIK_*` variables. As in Traefik, the names of entry points lose their case. */
export const variableEntriesOf = (env: TraefikDeployment['env']): OptionEntry[] =>
  Object.entries(env)
    .filter(([name]) => sections.test(name))
    .map(([name, value]) => {
      const path = name.slice('TRAEFIK_'.length).toLowerCase().replaceAll('_', '.')
      return [path.replace(/\.domains\.(\d+)\./, '.domains[$1].'), value]
    })

/** Lists the paths at which Traefik looks for its static file, in its order. */
export function staticFileCandidates(env: TraefikDeployment['env'], configFile?: string): string[] {
  const { XDG_CONFIG_HOME = '', HOME = '/root' } = env
  const usual = ['/etc/traefik', XDG_CONFIG_HOME, `${HOME}/.config`, '.'].flatMap((folder) =>
    ['toml', 'yaml', 'yml'].map((type) => `${folder}/traefik.${type}`),
  )
  return configFile === undefined ? usual : [configFile, ...usual]
}

/** Returns the entries below a top-level section, without its name. */
export const sectionOf = (entries: readonly OptionEntry[], name: string): OptionEntry[] =>
  entries.flatMap(([path, value]) =>
    path.toLowerCase().startsWith(`${name}.`)
      ? [[path.slice(name.length + 1), value] as const]
      : [],
  )
