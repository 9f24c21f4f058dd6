// An ingress worker that counts its OpenSSL objects in shared memory, and exhausts its heap on
// request.

import { parentPort, workerData } from 'node:worker_threads'
import { countTls } from '#test/src/platform/kernel/count-tls.ts'

countTls((workerData as { readonly held: Int32Array }).held)
parentPort?.on('message', ({ kind }: { readonly kind: string }) => {
  const hoard: unknown[] = []
  while (kind === 'take all memory') hoard.push(Array.from({ length: 1000 }))
})

await import('#ingress/worker.ts')
