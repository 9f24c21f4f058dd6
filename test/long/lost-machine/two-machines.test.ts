// Follows "Two machines" of docs/operate/lost-machine.md on two Debian servers. The one with the shop loses its
// power under load.

import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { DebianLan, hostsUnavailable, type DebianHost } from '#test/support/hosts/debian-hosts.ts'
import { formCluster, installMeshd, runOnAll } from '#test/support/hosts/host-cluster.ts'
import { documentedCommands } from '#test/support/package/documents.ts'
import { Customer, shopFile, shopImage } from './shop.ts'

const options = { skip: hostsUnavailable() ?? false }
const maxOutageMs = 90_000
const maxLossMs = 6 * 60_000

const [addFirst, addSecond, replaceWorker = '', replaceManager = ''] = documentedCommands(
  'docs/operate/lost-machine.md',
  'Two machines',
).map((command) => command.replace(/ +#.*/, '').replaceAll(/\bn(\d)/g, 'h$1'))

/** Boots the manager h1 and the worker h2, and deploys the shop with its data on one of them. */
async function openShop(lan: DebianLan, home: 'h1' | 'h2'): Promise<[DebianHost, DebianHost]> {
  await lan.boot(['bookworm', 'bookworm'])
  await runOnAll(lan, 'apt install --yes restic rclone rsync')
  await installMeshd(lan, { 'shop:1': shopImage() })
  await formCluster(lan, 1)

  const [manager, worker] = lan.hosts as [DebianHost, DebianHost]
  const other = home === 'h1' ? 'h2' : 'h1'
  writeFileSync(join(lan.share, 'shop.yaml'), shopFile)
  await manager.run(`meshctl node update --availability pause ${other}
    meshctl stack deploy --resolve-image never -c shop.yaml shop`)
  await manager.poll('meshctl exec shop_web list')
  await manager.run(`meshctl exec shop_web fill
    meshctl node update --availability active ${other}
    ${addFirst}
    ${addSecond} | sed -n 's/^Password: //p' >password`)
  return [manager, worker]
}

function waitForOrders({ confirmed }: Customer): Promise<void> {
  const wanted = confirmed.length + 20
  return waitFor('more orders are confirmed', () => confirmed.length >= wanted, 300_000)
}

/** Waits until the schedule starts a backup, and until that has copied the stack. */
async function waitForScheduledUpload(manager: DebianHost): Promise<void> {
  // The schedule keeps its period, and only comes sooner.
  const schedule = `${(new Date().getUTCMinutes() + 1) % 5}-59/5 * * * *`
  await manager.run(
    `for name in h1 h2; do meshctl backup target update $name --schedule '${schedule}'; done`,
  )
  const isUploading = async (): Promise<boolean> =>
    (await manager.attempt("pgrep -f '[r]estic.* backup .* _data'")).code === 0
  await waitFor('restic uploads a volume', isUploading, maxLossMs)
}

/** Cuts the power of the shop's machine, runs the command on the other, and lets the first return. */
async function loseMachine(t: TestContext, lostName: 'h1' | 'h2'): Promise<void> {
  await using lan = new DebianLan()
  const [manager, worker] = await openShop(lan, lostName)
  const [lost, survivor] = lostName === 'h1' ? [manager, worker] : [worker, manager]
  await using customer = new Customer(survivor.address)

  await waitForOrders(customer)
  const saved = [...customer.confirmed]
  await manager.run('meshctl backup run')
  await waitForOrders(customer)
  if (lost === manager) await waitForScheduledUpload(manager)
  await lost.cutPower()
  const cutMs = Date.now()

  // Without a confirmation, the command only shows its plan. It has one once the machine counts as lost.
  const command = lost === manager ? `${replaceManager} --password-file password` : replaceWorker
  await eventually(
    async () => assert.match((await survivor.attempt(`${command} </dev/null`)).stdout, /shop_rows/),
    120_000,
    1000,
  )
  const before = [...customer.confirmed]
  const commandMs = Date.now()
  t.diagnostic(await survivor.run(`${command} --yes 2>&1`))
  await waitForOrders(customer)
  const outageMs = (customer.confirmed[before.length]?.atMs ?? Infinity) - commandMs

  const listOrders = async (): Promise<Set<number>> => {
    const lines = (await survivor.run('meshctl exec shop_web list')).split('\n')
    assert.deepEqual(
      lines.filter((line) => !line.endsWith(' complete')),
      [],
    )
    return new Set(lines.map((line) => Number.parseInt(line)))
  }
  const restored = await listOrders()
  const missing = before.filter(({ id }) => !restored.has(id))
  const lossMs = cutMs - (missing[0]?.atMs ?? cutMs)
  t.diagnostic(
    `first order ${outageMs} ms after the command; ${missing.length} orders of the last ${lossMs} ms are lost`,
  )
  assert.deepEqual(
    saved.filter(({ id }) => !restored.has(id)),
    [],
  )
  assert.ok(lossMs <= maxLossMs && outageMs <= maxOutageMs)

  // The lost machine takes no order by itself: each that it confirms, once it is a member, is in the survivor's shop.
  await using returning = new Customer(lost.address)
  await lost.boot()
  if (lost === manager) {
    await lost.poll('{ meshctl doctor 2>&1 || true; } | grep "h2 has recovered its cluster"')
    assert.deepEqual(returning.confirmed, [])
    const token = await survivor.run('meshctl swarm join-token --quiet worker')
    await lost.run(
      `meshctl swarm leave; meshctl swarm join --token ${token} ${survivor.address}:2377`,
    )
  }
  await waitForOrders(returning)
  const confirmed = [...returning.confirmed]
  const stored = await listOrders()
  assert.deepEqual(
    confirmed.filter(({ id }) => !stored.has(id)),
    [],
  )

  // It still has the orders that the backup lacked, and is a target again.
  await lost.run(`test -s /var/lib/docker/volumes/shop_uploads/_data/${before.at(-1)?.id}`)
  await survivor.poll(`meshctl backup run --target ${lost.name}`)
}

test('the shop returns after the loss of the worker', options, (t) => loseMachine(t, 'h2'))

test('the shop returns after the loss of the manager during a backup', options, (t) =>
  loseMachine(t, 'h1'),
)
