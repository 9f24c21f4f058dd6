// Combines the engine's and meshd's parts of `/_ping`, `/version` and `/info`.
import type { ServerResponse } from 'node:http'
import type { ApiInfo, ApiVersion } from '#model/responses/system.ts'
import { isRootless, rootlessWarning } from '#node/containers/dockerd-settings.ts'
import { renderWarnings, type ApiWarning, type ResponseWarnings } from '#model/warnings.ts'
import { minorOf, maxApiMinor } from '../server/request-context.ts'
import type { LocalEngine } from '../server/local-engine.ts'

/**
 * The version that clients negotiate. It is never newer than the engine's: a client that took the
 * engine for newer would send fields that the engine ignores or rejects.
 */
const advertisedVersion = (engineMinor: number | null): string =>
  `1.${Math.min(engineMinor ?? maxApiMinor, maxApiMinor)}`

/**
 * The headers of the engine's `/_ping` that are passed on to the client. `Builder-Version` makes
 * the CLI choose BuildKit or the classic builder.
 */
const enginePingHeaders = ['builder-version', 'docker-experimental', 'ostype']

/** Responds to `/_ping` with the engine's headers and this node's `Swarm` state. */
export async function sendPing(
  res: ServerResponse,
  engine: LocalEngine | null,
  swarmState: string,
): Promise<void> {
  const status = (await engine?.status()) ?? null
  const fromEngine = Object.entries(status?.headers ?? {})
  res.writeHead(200, {
    'content-type': 'text/plain; charset=utf-8',
    'content-length': 2,
    'cache-control': 'no-cache, no-store, must-revalidate',
    'docker-experimental': 'false',
    ostype: 'linux',
    ...Object.fromEntries(fromEngine.filter(([name]) => enginePingHeaders.includes(name))),
    'api-version': advertisedVersion(status?.maxMinor ?? null),
    swarm: swarmState,
  })
  res.end('OK')
}

/**
 * The engine's `/version` with meshd's platform, API range and component, or only `meshdFields`.
 */
export async function mergedVersion(
  engine: LocalEngine | null,
  meshdFields: ApiVersion,
): Promise<ApiVersion> {
  const version = ((await engine?.optionalJson('/version')) ?? null) as ApiVersion | null
  if (version === null) return meshdFields
  return {
    ...version,
    Platform: meshdFields.Platform,
    ApiVersion: advertisedVersion(minorOf(version.ApiVersion)),
    MinAPIVersion: meshdFields.MinAPIVersion,
    Components: [...listOf(version.Components), ...listOf(meshdFields.Components)],
  }
}

/**
 * The engine's `/info` with meshd's node name, `Swarm`, `Mesh` and warnings, or only `meshdFields`.
 */
export async function mergedInfo(
  engine: LocalEngine | null,
  url: string,
  meshdFields: Omit<ApiInfo, keyof ResponseWarnings>,
  meshdWarnings: readonly ApiWarning[] = [],
): Promise<ApiInfo> {
  if (engine === null) return { ...meshdFields, ...renderWarnings(meshdWarnings) }
  const info = (await engine.optionalJson(url)) as Omit<ApiInfo, 'Swarm' | 'Mesh'> | null
  const fromEngine = info === null ? [engineWarning] : listOf(info.Warnings)
  const rootless: ApiWarning[] =
    info !== null && isRootless(info)
      ? [{ Code: 'rootless-engine', Text: `WARNING: ${rootlessWarning}` }]
      : []
  const warnings = [...meshdWarnings, ...rootless, ...fromEngine]
  const { Name, Swarm, Mesh } = meshdFields
  return {
    ...(info ?? meshdFields),
    Name,
    Swarm,
    Mesh,
    ...renderWarnings(warnings),
  }
}

const engineWarning =
  "WARNING: this node's container engine does not respond; its part of this information is missing"

const listOf = <T>(value: readonly T[] | null | undefined): readonly T[] =>
  Array.isArray(value) ? value : []
