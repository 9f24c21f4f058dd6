// Runs `AcmeSession`s in a thread, because loading acme-client would block the leader for 200 ms.
import { Worker } from 'node:worker_threads'
import { MeshError, type Fault } from '#mesh/base/mesh-error.ts'
import { entryScripts } from '#platform/runtime/paths.ts'
import type { AcmeSession, AcmeSessionOptions } from './acme-session.ts'
import { orderError } from './http-call.ts'

/** The methods of an `AcmeSession`. */
export type AcmeCalls = Pick<AcmeSession, keyof AcmeSession>

/** It carries its account, so that a new thread can take over from one that has failed. */
export interface AcmeCall {
  readonly id: number
  readonly session: number
  readonly account: Pick<AcmeSessionOptions, 'acme' | 'accountKeyPem'>
  readonly method: keyof AcmeCalls
  readonly args: readonly unknown[]
  readonly nowMs: number
}

/** A message to the thread. `closed` ends the requests of a session. */
export type AcmeMessage = AcmeCall | { readonly closed: number }

/** The result of the call with this id. */
export type AcmeResult = { readonly id: number } & (
  | { readonly value: unknown }
  | { readonly fault: Fault }
  | { readonly error: string }
)

/** It starts with the first call, and keeps the process alive only while a call is pending. */
let thread: Worker | null = null
const pending = new Map<number, PromiseWithResolvers<unknown>>()
let lastId = 0

/** Opens a session in the process's ACME thread. Aborting the signal closes it. */
export function openSession({ clock, signal, ...account }: AcmeSessionOptions): AcmeCalls {
  const session = ++lastId
  signal.addEventListener('abort', () => thread?.postMessage({ closed: session }, []))
  const proxy = <Method extends keyof AcmeCalls>(method: Method): AcmeCalls[Method] => {
    const call = async (...args: unknown[]): Promise<unknown> => {
      signal.throwIfAborted()
      return send({ id: ++lastId, session, account, method, args, nowMs: clock.nowMs() })
    }
    return call as AcmeCalls[Method]
  }
  return {
    createOrder: proxy('createOrder'),
    readOrder: proxy('readOrder'),
    keyAuthorization: proxy('keyAuthorization'),
    alpnCertificate: proxy('alpnCertificate'),
    validate: proxy('validate'),
    finalize: proxy('finalize'),
    download: proxy('download'),
  }
}

function send(call: AcmeCall): Promise<unknown> {
  thread ??= startThread()
  thread.postMessage(call, [])
  thread.ref()
  return pending.getOrInsert(call.id, Promise.withResolvers()).promise
}

function startThread(): Worker {
  const worker = new Worker(entryScripts.acmeThread)
  worker.on('message', (result: AcmeResult) => {
    const call = pending.get(result.id)
    pending.delete(result.id)
    if (pending.size === 0) worker.unref()
    if ('value' in result) call?.resolve(result.value)
    else call?.reject('fault' in result ? new MeshError(result.fault) : new Error(result.error))
  })
  worker.on('error', ({ message }: Error) => {
    thread = null
    const error = orderError('unavailable', `the ACME thread has failed: ${message}`)
    for (const { reject } of pending.values()) reject(error)
    pending.clear()
  })
  return worker
}
