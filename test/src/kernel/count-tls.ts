import assert from 'node:assert/strict'
import { getOpenSsl } from '../../../src/kernel/tls/openssl-calls.ts'

/** Counts what this thread makes and frees of OpenSSL's from now on: sessions, then contexts. */
export function countTls(held: Int32Array): void {
  const calls = getOpenSsl()
  assert.ok(calls !== null)
  const counted =
    <Given extends unknown[], Made>(at: number, by: 1 | -1, call: (...given: Given) => Made) =>
    (...given: Given): Made => {
      Atomics.add(held, at, by)
      return call(...given)
    }
  Object.assign(calls, {
    SSL_new: counted(0, 1, calls.SSL_new),
    SSL_free: counted(0, -1, calls.SSL_free),
    SSL_CTX_new: counted(1, 1, calls.SSL_CTX_new),
    SSL_CTX_free: counted(1, -1, calls.SSL_CTX_free),
  })
}
