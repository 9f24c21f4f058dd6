import assert from 'node:assert/strict'
import { test } from 'node:test'
import { AddressLan, clientAddresses, floatingAddresses } from '../support/addresses/address-lan.ts'
import { eventually } from '../support/eventually.ts'
import { lines, ok } from '../support/meshctl.ts'
import { namespacesUnavailable } from '../support/namespaces.ts'

const skip = namespacesUnavailable('nft') ?? false

test(
  'a floating address survives a move and a power cut of the only manager',
  { skip },
  async () => {
    await using world = await AddressLan.start(2, ['--constraint', 'node.hostname==n2'])
    const manager = world.node(1)
    const worker = world.node(2)
    for (const [family, address] of floatingAddresses.entries()) {
      const client = clientAddresses[family] ?? ''
      const refused = await manager.meshctl('address', 'add', client)
      assert.equal(refused.code, 4, refused.stdout)
      assert.match(refused.stderr, /n1 finds it in use by the machine [\da-f:]{17} \(also n2\)/)
      assert.match(await ok(manager, 'address', 'add', address), / is on n[12]$/)
      const { fields } = await eventually(() => world.request(address))
      assert.ok(fields['client']?.includes(client), `the task saw ${fields['client']}`)
    }
    assert.deepEqual(await lines(manager, 'address', 'ls', '-q'), floatingAddresses)

    await world.moveTo(2)
    const moved = await world.underLoad(() => world.moveTo(1), { periodMs: 100, holdMs: 300 })
    assert.deepEqual(moved.errors, [])
    const events = await ok(
      manager,
      'events',
      '--since',
      '0',
      '--until',
      '0s',
      '-f',
      'type=address',
    )
    assert.match(events, /address update fd00:53::50 \(holder.new=n1, holder.old=n2, .*an operator/)

    await world.underLoad(async () => {
      await world.powerOff(1)
      await world.waitForOwner(2)
    })
    assert.deepEqual(await lines(worker, 'address', 'ls', '--format', '{{.Holder}}'), ['n2', 'n2'])
    await worker.stop()
    assert.deepEqual(
      floatingAddresses.flatMap((address) => world.ownersOf(address)),
      [],
    )
  },
)
