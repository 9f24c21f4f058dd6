// A few requests a second to the demo services, so that the dashboard and `tap` have traffic to show.

import { setTimeout as sleep } from 'node:timers/promises'
import { requestDemo } from './demo-service.ts'
import { demoHosts, demoLogin, requestSite, type DemoRequest } from './demo-sites.ts'

/** A client that sends one request at a time. `count` is the number of its earlier requests. */
interface Visitor {
  readonly meanPauseMs: number
  send(address: string, count: number, signal: AbortSignal): Promise<unknown>
}

/** Returns a visitor that requests these pages of `host` in turn. */
function visitorOf(
  host: string,
  meanPauseMs: number,
  pages: readonly Omit<DemoRequest, 'host'>[],
): Visitor {
  return {
    meanPauseMs,
    send: (address, count) => requestSite(address, { host, ...pages[count % pages.length] }),
  }
}

const visitors: readonly Visitor[] = [
  { meanPauseMs: 300, send: (address, _count, signal) => requestDemo(address, signal) },
  visitorOf(demoHosts.blog, 600, [{ path: '/' }, { path: '/feed' }]),
  visitorOf(demoHosts.shop, 900, [{ path: '/' }, { path: '/cart' }]),
  visitorOf(demoHosts.shop, 5000, [{ path: '/slow' }]),
  // Every other request lacks the password, and is refused.
  visitorOf(demoHosts.admin, 2500, [{ path: '/' }, { path: '/', auth: demoLogin }]),
]

/**
 * Sends requests through the nodes in turn, until `signal` aborts. The rate of each visitor rises
 * and falls within a few minutes. Failures are ignored.
 */
export async function sendDemoTraffic(
  addresses: readonly string[],
  signal: AbortSignal,
): Promise<void> {
  const loops = visitors.map(async (visitor, at) => {
    for (let count = 0; !signal.aborted; count++) {
      await visitor.send(addresses[count % addresses.length] ?? '', count, signal)
      const wave = 1 + 0.5 * Math.sin(performance.now() / 30_000 + 2 * at)
      await sleep(visitor.meanPauseMs * wave, undefined, { signal }).catch(() => {})
    }
  })
  await Promise.all(loops)
}
