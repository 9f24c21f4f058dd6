import type { ServerResponse } from 'node:http'
import { minorOf, newestMinor } from '../server/request-context.ts'
import type { JsonObject, LocalEngine } from './local-engine.ts'

/**
 * The version that clients negotiate. It is never newer than the engine's: a client that took the
 * engine for newer would send fields that the engine ignores or rejects.
 */
const advertised = (engineMinor: number | null): string =>
  `1.${Math.min(engineMinor ?? newestMinor, newestMinor)}`

/** `Builder-Version` makes the CLI choose BuildKit or the classic builder. */
const enginePingHeaders = ['builder-version', 'docker-experimental', 'ostype']

/** Responds to `/_ping` with the engine's headers and this node's `Swarm` state. */
export async function sendPing(
  res: ServerResponse,
  engine: LocalEngine | null,
  swarm: string,
): Promise<void> {
  const status = (await engine?.status()) ?? null
  const ofEngine = Object.entries(status?.headers ?? {})
  res.writeHead(200, {
    'content-type': 'text/plain; charset=utf-8',
    'content-length': 2,
    'cache-control': 'no-cache, no-store, must-revalidate',
    'docker-experimental': 'false',
    ostype: 'linux',
    ...Object.fromEntries(ofEngine.filter(([name]) => enginePingHeaders.includes(name))),
    'api-version': advertised(status?.maxMinor ?? null),
    swarm,
  })
  res.end('OK')
}

/** The engine's `/version` with meshd's platform, API range and component; `own` without it. */
export async function mergedVersion(engine: LocalEngine | null, own: JsonObject): Promise<object> {
  const version = (await engine?.optionalJson('/version')) ?? null
  if (version === null) return own
  return {
    ...version,
    Platform: own['Platform'],
    ApiVersion: advertised(minorOf(version['ApiVersion'])),
    MinAPIVersion: own['MinAPIVersion'],
    Components: [...listOf(version['Components']), ...listOf(own['Components'])],
  }
}

/** The engine's `/info` with meshd's node name, `Swarm`, `Mesh` and warnings; `own` without it. */
export async function mergedInfo(
  engine: LocalEngine | null,
  url: string,
  own: JsonObject,
): Promise<object> {
  if (engine === null) return own
  const info = await engine.optionalJson(url)
  const ofEngine = info === null ? [engineWarning] : listOf(info['Warnings'])
  const warnings = [...listOf(own['Warnings']), ...ofEngine]
  const { Name, Swarm, Mesh } = own
  return { ...(info ?? own), Name, Swarm, Mesh, Warnings: warnings.length === 0 ? null : warnings }
}

const engineWarning =
  "WARNING: this node's container engine does not respond; its part of this information is missing"

const listOf = (value: unknown): readonly unknown[] => (Array.isArray(value) ? value : [])
