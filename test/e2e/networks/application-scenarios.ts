// A three-tier application from Debian's packages: nginx → a CGI program → PostgreSQL and Redis.
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { join } from 'node:path'
import { runProgram } from '#test/support/daemon.ts'
import type { EngineFixture, Machine } from '#test/support/docker/engine-fixture.ts'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { getOver } from '#test/support/http.ts'
import { PacketCapture } from '#test/support/namespaces.ts'
import { ok } from '#test/support/meshctl.ts'
import {
  createService,
  nodeStateOf,
  removeAndWait,
  timeoutMs,
  waitForSpread,
  type Scenario,
} from '../engines/scenario-context.ts'
import { mountHostPrograms, nginxCommand, nginxConfig } from './host-programs.ts'

const services = ['shop_proxy', 'shop_app', 'shop_db', 'shop_cache']
const port = 18_190
const dataSubnet = '10.190.2.0/24'
const responseTimeoutMs = 20_000

/** Every hop carries `marker`. Each request resolves both databases and connects to them anew. */
const filesWith = (marker: string): Record<string, string> => ({
  'nginx.conf': nginxConfig(`listen 80; resolver 127.0.0.11; set $app app;
    location / { proxy_set_header X-Marker ${marker}; proxy_pass http://$app/cgi-bin/visit; }`),
  'app.sh': 'mkdir /tmp/cgi-bin && cp /files/visit /tmp/cgi-bin && exec httpd -f -p 80 -h /tmp',
  visit: `#!/bin/sh
    set -e
    row=$(/usr/lib/postgresql/*/bin/psql -qAt -h db -U postgres \\
      -c "insert into visits (marker) values ('${marker}') returning id")
    count=$(redis-cli -h cache incr ${marker})
    printf 'Content-Type: text/plain\\r\\n\\r\\n%s' "$VERSION $row $count ${marker}"`,
  'db.sh': `set -e
    cd /usr/lib/postgresql/*/bin
    ./initdb --no-sync --no-locale -U postgres -D /data/db
    echo 'host all all ${dataSubnet} trust' >>/data/db/pg_hba.conf
    echo 'create table visits (id serial, marker text)' | ./postgres --single -F -D /data/db postgres
    exec ./postgres -F -D /data/db -h 0.0.0.0 -k /data`,
})

const on = (node: string): string => `--constraint=node.hostname==${node}`

const data = (alias: string): string => `--network=name=shop_data,alias=${alias}`

async function deploy(fixture: EngineFixture, marker: string): Promise<void> {
  const [n1] = fixture.machines
  const { flags } = await mountHostPrograms(fixture, filesWith(marker))
  const create = (name: string, own: readonly string[], ...command: string[]) =>
    createService(fixture, `shop_${name}`, [...flags, ...own], ['busybox', ...command])
  await ok(n1, 'network', 'create', 'shop_front')
  await ok(n1, 'network', 'create', '--internal', '--subnet', dataSubnet, 'shop_data')
  const volume = '--mount=type=tmpfs,dst=/data'
  // The engine looks a user name up in the image, which has no accounts.
  const user = `--user=${(await runProgram('id', ['-u', 'postgres'])).stdout.trim()}`
  const app = [
    ...['--network=name=shop_front,alias=app', '--network=shop_data', '--env=VERSION=v1'],
    ...['--replicas=2', '--constraint=node.hostname!=n1', '--update-order=start-first'],
    ...['--health-cmd=netstat -ltn | grep -q :80', '--health-interval=1s'],
  ]
  await Promise.all([
    create('db', [data('db'), on('n3'), volume, user], 'sh', '/files/db.sh'),
    create('cache', [data('cache'), on('n1')], 'redis-server', '--protected-mode', 'no'),
    create('app', app, 'sh', '/files/app.sh'),
    create('proxy', ['--network=shop_front', on('n1'), `--publish=${port}:80`], ...nginxCommand),
  ])
  await waitForSpread(fixture, 'shop_app', [0, 1, 1])
}

/** The scenario cuts the power of n2. */
export const applicationScenarios: readonly Scenario[] = [
  {
    name: 'nginx, an application, PostgreSQL and Redis go through an update and a node loss, encrypted',
    longReason: 'slow-program',
    async run(fixture) {
      const [n1, n2, n3] = fixture.machines
      const marker = `marker-${randomUUID()}`
      const visit = async (machine: Machine = n1) => {
        const socket = await fixture.connect(machine, port)
        const { status, body } = await getOver(socket, {}, responseTimeoutMs)
        assert.equal(status, 200, body)
        assert.match(body, new RegExp(`^v\\d \\d+ \\d+ ${marker}$`))
        const [version, row, count] = body.split(' ')
        return { version, row: Number(row), count: Number(count) }
      }
      await deploy(fixture, marker)
      const failWithLogs = async (cause: unknown): Promise<never> => {
        const logs = services.map((name) => n1.daemon.meshctl('service', 'logs', '--tail=5', name))
        const output = (await Promise.all(logs)).map(({ stdout, stderr }) => stdout + stderr)
        throw new Error(output.join(''), { cause })
      }
      const visitAll = () => Promise.all(fixture.machines.map(visit))
      await eventually(visitAll, timeoutMs, 500).catch(failWithLogs)

      const { host } = n2.engine ?? assert.fail()
      const capture = (device: string, filter: string): Promise<PacketCapture> =>
        PacketCapture.start({
          host,
          interface: device,
          filter,
          file: join(fixture.dir, `shop-${device}.pcap`),
        })
      // The external client sends to n1 and n3, so this link carries only traffic between nodes.
      await using wire = await capture('eth0', 'ip')
      await using inside = await capture('any', `net ${dataSubnet}`)
      const before = await visit()
      let served = 0
      let isUpdating = true
      const clients = [n1, n3].map(async (machine) => {
        for (; isUpdating; served++) await visit(machine)
      })
      const update = ok(n1, 'service', 'update', '--env-add=VERSION=v2', 'shop_app')
      await Promise.all([update.finally(() => (isUpdating = false)), ...clients])
      assert.ok(served > 10, `only ${served} requests`)
      // No request reached a database twice or not at all.
      const row = before.row + served + 1
      const count = before.count + served + 1
      assert.deepEqual(await visit(), { version: 'v2', row, count })

      await inside.waitForPacket(marker)
      const packets = await wire.stop()
      assert.ok((await wire.count('tcp port 4789')) > served)
      for (const text of [marker, 'insert into', 'cgi-bin']) {
        assert.ok(!packets.includes(text), text)
      }
      await inside[Symbol.asyncDispose]()

      await waitForSpread(fixture, 'shop_app', [0, 1, 1])
      await ok(n1, 'service', 'update', '-d', '--label-add=mesh.reschedule=2s', 'shop_app')
      await fixture.cutPower(n2)
      await waitForSpread(fixture, 'shop_app', [0, 0, 2])
      for (let sent = 1; sent <= 10; sent++) {
        const answer = await visit().catch(failWithLogs)
        assert.deepEqual(answer, { version: 'v2', row: row + sent, count: count + sent })
      }

      await fixture.powerOn(n2)
      await waitFor('n2 is ready', async () => (await nodeStateOf(fixture, 'n2')) === 'ready')
      await removeAndWait(fixture, ...services)
      await ok(n1, 'network', 'rm', 'shop_front', 'shop_data')
    },
  },
]
