// Routes with faults that a person must find in the dashboard, on a cluster with the `process` runtime.
import assert from 'node:assert/strict'
import { connect } from 'node:net'
import type { Daemon } from '../daemon.ts'
import { eventually } from '../eventually.ts'
import { getOver } from '../http.ts'
import { ok } from '../meshctl.ts'

/** Answers late in slot 2, and in every slot if the edge asks for a login. */
const server = `http.createServer((req, res) => {
  const isSlow = process.env.SLOT === '2' || req.url.startsWith('/login')
  setTimeout(() => res.end(), isSlow ? 600 : 0)
}).listen(process.env.PORT, process.env.HOST)`

const labels = {
  'services.store.loadbalancer.server.port': '80',
  'routers.store.rule': 'Host(`store.test`)',
  'routers.store.priority': '100',
  'routers.cart.rule': 'Host(`store.test`) && PathPrefix(`/cart`)',
  'routers.staff.rule': 'Host(`staff.test`)',
  'routers.staff.middlewares': 'sso,key',
  'middlewares.sso.forwardauth.address': 'http://store:80/login?token=hunter2',
  'middlewares.key.headers.customrequestheaders.X-Key': 'hunter2',
}

/**
 * Creates the service `store`, whose second replica is slow. Its route `store` shadows `cart`, and
 * its route `staff` has the slow login `sso`.
 *
 * @returns A function that sends a few requests at once, so that both replicas get some.
 */
export async function plantRouteFaults(
  manager: Daemon,
  webPort: number,
): Promise<(host: string, path?: string) => Promise<void>> {
  await ok(
    manager,
    ...['service', 'create', '-d', '--name=store', '--replicas=2', '--env=SLOT={{.Task.Slot}}'],
    ...['--constraint=node.role==manager', '--label=traefik.enable=true'],
    ...Object.entries(labels).map(([name, value]) => `--label=traefik.http.${name}=${value}`),
    ...['none', process.execPath, '-e', server],
  )
  return (host, path = '/') =>
    eventually(async () => {
      const responses = Array.from({ length: 8 }, () =>
        getOver(connect(webPort, manager.address), { host }, 30_000, path),
      )
      for (const { status } of await Promise.all(responses)) {
        assert.equal(status, 200)
      }
    })
}
