// What the doctor and the debug bundle share: this node's parts, and the limits of slow queries.
import type { ObservedParts } from '#node/doctor/node-parts.ts'
import type { JsonFields } from '../server/local-engine.ts'
import type { ApiContext } from '../server/api-context.ts'

const engineTimeoutMs = 8000

/**
 * The limits for reading `sendSlowJson` from another node. An observation takes at most 10 s of the
 * node's running time, so one that lacks CPU needs longer. An early failure is retried.
 */
export const slowQueryLimits = { timeoutMs: 30_000, retryWithinMs: 4000 }

/** Returns the parts of this node that `src/node/doctor` reads. */
export function observedPartsOf({ deps, engine }: ApiContext): ObservedParts {
  const { node, view, version, ingressPorts, clock } = deps
  const readers = engineReadersOf(engine)
  return { ...deps.diagnostics, node, view, version, ingressPorts, clock, ...readers }
}

/** Returns the functions through which the probes read an engine. */
export function engineReadersOf(
  engine: ApiContext['engine'],
): Pick<ObservedParts, 'readEngine' | 'readDockerd'> {
  const readEngine =
    engine && ((path: string) => engine.jsonWithin<JsonFields>(path, engineTimeoutMs))
  const readDockerd = () => engine?.dockerd.read() ?? Promise.resolve(null)
  return { readEngine, readDockerd }
}
