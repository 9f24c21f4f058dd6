// A few requests a second to the demo services, so that the dashboard has traffic to show.

import { setTimeout as sleep } from 'node:timers/promises'
import { fetchTaskName } from './demo-service.ts'
import { demoHosts, isSiteUp } from './demo-sites.ts'

const meanPauseMs = 300

/**
 * Sends one request at a time through the nodes in turn, until `signal` aborts. The rate of each
 * service rises and falls within a few minutes. Failures are ignored.
 */
export async function sendDemoTraffic(
  addresses: readonly string[],
  signal: AbortSignal,
): Promise<void> {
  const requests = [
    fetchTaskName,
    ...demoHosts.map((host) => (address: string) => isSiteUp(address, host)),
  ]
  const loops = requests.map(async (send, at) => {
    for (let count = 0; !signal.aborted; count++) {
      await send(addresses[count % addresses.length] ?? '')
      const wave = 1 + 0.5 * Math.sin(performance.now() / 30_000 + 2 * at)
      await sleep(meanPauseMs * (at + 1) * wave, undefined, { signal }).catch(() => {})
    }
  })
  await Promise.all(loops)
}
