// Entry point of the thread that talks to the CA. It answers each `AcmeCall` with an `AcmeResult`.
import { parentPort } from 'node:worker_threads'
import { assert } from '#mesh/base/assert.ts'
import { errorMessage, MeshError } from '#mesh/base/mesh-error.ts'
import { AcmeSession } from './acme-session.ts'
import type { AcmeCall, AcmeMessage, AcmeResult } from './session-proxy.ts'

interface OpenSession {
  readonly session: AcmeSession
  readonly abort: AbortController
  /** How far the daemon's clock was ahead of the thread's at the last call. */
  readonly clock: { aheadMs: number; nowMs(): number }
}

const sessions = new Map<number, OpenSession>()

function open({ account }: AcmeCall): OpenSession {
  const abort = new AbortController()
  const clock = { aheadMs: 0, nowMs: (): number => Date.now() + clock.aheadMs }
  return { session: new AcmeSession({ ...account, clock, signal: abort.signal }), abort, clock }
}

async function perform(call: AcmeCall): Promise<AcmeResult> {
  const { id, method, args } = call
  try {
    const { session, clock } = sessions.getOrInsertComputed(call.session, () => open(call))
    clock.aheadMs = call.nowMs - Date.now()
    return { id, value: await Reflect.apply(session[method].bind(session), null, args) }
  } catch (error) {
    return error instanceof MeshError
      ? { id, fault: error.fault }
      : { id, error: errorMessage(error) }
  }
}

const port = parentPort
assert(port !== null, 'runs as a worker thread')
port.on('message', (message: AcmeMessage) => {
  if ('method' in message) return void perform(message).then((result) => port.postMessage(result))
  sessions.get(message.closed)?.abort.abort()
  sessions.delete(message.closed)
})
