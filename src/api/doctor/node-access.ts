// What the doctor and the debug bundle share: this node's parts, and requests to other nodes.
import { json } from 'node:stream/consumers'
import type * as z from 'zod'
import type { ObservedParts } from '#node/doctor/node-parts.ts'
import type { NodeView } from '#model/node.ts'
import type { JsonFields } from '../server/local-engine.ts'
import type { ApiContext } from '../server/api-context.ts'
import { fetchFromNode, withAbortTimeout } from '../server/api-dialer.ts'
import type { RequestContext } from '../server/request-context.ts'

const engineTimeoutMs = 8000
/** An observation takes at most 10 s. */
const nodeTimeoutMs = 15_000
/** A request that fails sooner is sent again, because a busy node may miss the first deadline. */
const retryWithinMs = 4000

/** Returns the parts of this node that `src/node/doctor` reads. */
export function observedPartsOf({ deps, engine }: ApiContext): ObservedParts {
  const { node, view, version, ingressPorts, clock } = deps
  const readEngine =
    engine &&
    ((path: string) =>
      withAbortTimeout(
        clock,
        engineTimeoutMs,
        async (signal) => (await json(await engine.get(path, signal))) as JsonFields,
      ))
  return { ...deps.diagnostics, node, view, version, ingressPorts, clock, readEngine }
}

/** Sends the headers at once, which shows the calling node that this one runs, and then the body. */
export async function sendSlowJson({ res }: RequestContext, body: Promise<unknown>): Promise<void> {
  res.writeHead(200, { 'content-type': 'application/json' }).flushHeaders()
  res.end(`${JSON.stringify(await body)}\n`)
}

/** Reads a response of `sendSlowJson` from another node. The times are this node's wall clock. */
export async function fetchSlowJson<T>(
  { deps }: ApiContext,
  node: NodeView,
  path: string,
  schema: z.ZodType<T>,
): Promise<{ value: T; sentAtMs: number; receivedAtMs: number } | { error: string }> {
  const { clock } = deps
  const options = { path, clock, signal: new AbortController().signal, timeoutMs: nodeTimeoutMs }
  for (let attempt = 1; ; attempt++) {
    const sentAtMs = clock.nowMs()
    const result = await fetchFromNode(deps.dialApi(node.id), schema, options)
    const receivedAtMs = clock.nowMs()
    if ('value' in result) return { ...result, sentAtMs, receivedAtMs }
    if (attempt === 2 || receivedAtMs - sentAtMs > retryWithinMs) return result
  }
}
