// A worker thread that signs one digest many times with one key, and posts the signatures.
import { parentPort, workerData } from 'node:worker_threads'
import { getP384Signer } from '#platform/kernel/tls/nettle.ts'

const { privateKey, digest, count } = workerData as {
  privateKey: Uint8Array
  digest: Uint8Array
  count: number
}
const sign = () => getP384Signer()?.sign(Buffer.from(privateKey), digest)?.toString('hex')
// oxlint-disable-next-line unicorn/require-post-message-target-origin -- A port has no origin.
parentPort?.postMessage(Array.from({ length: count }, sign))
