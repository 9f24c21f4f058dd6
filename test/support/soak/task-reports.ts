// Receives what each task reports about its first and its last call. A task's log would not do, because
// it is removed with the container.
import { once } from 'node:events'
import { createServer } from 'node:http'
import { text } from 'node:stream/consumers'
import type { TaskCall } from './history.ts'
import { clientAddress, reportPort } from './stacks.ts'

/** Listens on the clients' address until it is disposed. */
export async function receiveTaskCalls(onCall: (call: TaskCall) => void): Promise<Disposable> {
  const server = createServer((request, response) => {
    const onReport = (report: string): void => {
      const [kind = '', task = '', ...outcome] = report.trim().split(/\s+/)
      onCall({ kind, task, outcome: outcome.join(' ') })
      response.end()
    }
    void text(request).then(onReport, () => response.destroy())
  })
  await once(server.listen(reportPort, clientAddress), 'listening')
  return { [Symbol.dispose]: () => server.close().closeAllConnections() }
}
