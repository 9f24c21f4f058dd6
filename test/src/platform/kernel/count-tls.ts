import assert from 'node:assert/strict'
import { getOpenSsl } from '#platform/kernel/tls/openssl-calls.ts'

/** Counts this thread's live OpenSSL objects from now on: sessions at index 0, contexts at 1. */
export function countTls(counts: Int32Array): void {
  const calls = getOpenSsl()
  assert.ok(calls !== null)
  const counted =
    <Args extends unknown[], Result>(at: number, delta: 1 | -1, call: (...args: Args) => Result) =>
    (...args: Args): Result => {
      Atomics.add(counts, at, delta)
      return call(...args)
    }
  Object.assign(calls, {
    SSL_new: counted(0, 1, calls.SSL_new),
    SSL_free: counted(0, -1, calls.SSL_free),
    SSL_CTX_new: counted(1, 1, calls.SSL_CTX_new),
    SSL_CTX_free: counted(1, -1, calls.SSL_CTX_free),
  })
}
