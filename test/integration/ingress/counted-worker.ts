/** The worker of the ingress; whoever starts it sees its TLS, and can make it run out of memory. */
import { parentPort, workerData } from 'node:worker_threads'
import { countTls } from '../../src/kernel/count-tls.ts'

countTls((workerData as { readonly held: Int32Array }).held)
parentPort?.on('message', ({ kind }: { readonly kind: string }) => {
  const all: unknown[] = []
  while (kind === 'take all memory') all.push(Array.from({ length: 1000 }))
})

await import('../../../src/ingress/worker.ts')
