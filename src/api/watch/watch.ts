// The handler of `GET /mesh/watch`, in the format of the HTML standard, §9.2 (server-sent events). The stream
// reads this manager's own view, so it continues without a quorum. Nothing is queued: a slow client gets
// fewer, larger deltas, or a new snapshot.
import type { ServerResponse } from 'node:http'
import { setImmediate } from 'node:timers/promises'
import { sleep, type Clock } from '#mesh/base/clock.ts'
import type { WatchEvent } from '#model/cluster/watch.ts'
import type { ApiContext, ApiHandler } from '../server/api-context.ts'
import { closingSignal, writeChunk } from '../server/streaming.ts'
import { WatchCursor, type PendingEvent, type WatchInput } from './watch-cursor.ts'

const intervalMs = 500
const heartbeatMs = 5000
const maxChunkLength = 64 * 1024
const maxRenderMs = 10

/**
 * `GET /mesh/watch`: a snapshot, then at most two deltas a second, and a comment after 5 s without
 * one. The stream ends when the node stops being a manager.
 *
 * @throws ApiError 503 on a worker, or if the node has too many open streams.
 */
export const watchCluster: ApiHandler<'GET /mesh/watch'> = async (context, request) => {
  const { req, res } = request
  const { clock } = context.deps
  context.requireManager()
  if (res.destroyed) return
  const signal = closingSignal(req, res)
  context.streams.acquire(res)
  res.writeHead(200, { 'content-type': 'text/event-stream', 'cache-control': 'no-store' })
  const cursor = new WatchCursor()
  let lastWriteMs = clock.monotonicMs()
  while (!signal.aborted && context.isManager && request.method !== 'HEAD') {
    const isWritten = await writeEvent(res, cursor.advance(readInput(context)), clock)
    if (isWritten || clock.monotonicMs() - lastWriteMs >= heartbeatMs) {
      if (!isWritten) await writeChunk(res, ': heartbeat\n\n')
      lastWriteMs = clock.monotonicMs()
    }
    await sleep(clock, intervalMs, signal)
  }
  res.end()
}

function readInput({ deps }: ApiContext): WatchInput {
  const { clusterId: ID, self: NodeID } = deps.node
  const { leader } = deps.node.leader()
  const cluster = { ID, NodeID, Version: deps.version, HasQuorum: leader !== null }
  return { view: deps.view(), leader, cluster, nowMs: deps.clock.nowMs() }
}

const listFields = ['Nodes', 'Services', 'Networks', 'Tasks', 'Removed'] as const

/**
 * Writes an event with backpressure, and yields to the event loop while it renders a large one.
 *
 * @returns False if the event is empty, or if the client has disconnected.
 */
async function writeEvent(res: ServerResponse, event: PendingEvent, clock: Clock) {
  const written = new Set<keyof WatchEvent>()
  let chunk = ''
  let closing = ''
  let sliceStartMs = clock.monotonicMs()

  for (const [field, json] of event.items) {
    if (json !== null && written.has(field)) chunk += `,${json}`
    else if (json !== null) {
      chunk += written.size === 0 ? `event: ${event.name}\ndata: {` : `${closing},`
      chunk += field === 'Cluster' ? `"${field}":${json}` : `"${field}":[${json}`
      closing = field === 'Cluster' ? '' : ']'
      written.add(field)
    }
    if (chunk.length < maxChunkLength && clock.monotonicMs() - sliceStartMs < maxRenderMs) continue
    if (!(await writeChunk(res, chunk))) return false
    await setImmediate()
    chunk = ''
    sliceStartMs = clock.monotonicMs()
  }

  if (written.size === 0) return false
  const empty = event.name === 'snapshot' ? listFields.filter((field) => !written.has(field)) : []
  return writeChunk(
    res,
    `${chunk}${closing}${empty.map((field) => `,"${field}":[]`).join('')}}\n\n`,
  )
}
