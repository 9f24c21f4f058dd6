// `meshctl` and the API, with the test in the place of the leader.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { completeTransfer, failTransfer } from '#model/volumes/transfer-groups.ts'
import { updateVolume, volumesOf, type Volume } from '#model/volumes/volume.ts'
import { dataRemedies } from '#model/remedies.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { succeeded } from '#test/support/meshctl.ts'
import { VolumeCluster } from './volume-cluster.ts'

function edit(cluster: VolumeCluster, change: (body: Volume) => Volume): void {
  const { mesh } = cluster.api
  mesh.apply(volumesOf(mesh.view().catalog).map((it) => updateVolume(it, change(it.body))))
}

/** Runs a command, and changes the volumes when it has printed `line`. */
function runUntil(
  cluster: VolumeCluster,
  args: readonly string[],
  line: RegExp,
  change: (body: Volume) => Volume,
): ReturnType<typeof meshctl> {
  const onOutput = (text: string): void => {
    if (line.test(text)) edit(cluster, change)
  }
  return meshctl(cluster.api.socketPath, args, { onOutput, speedup: 4 })
}

test('a move takes the volumes of one task, and its command waits for the result', async () => {
  await using cluster = await VolumeCluster.start()
  for (const name of ['v1', 'v2']) cluster.addHome(1, name, ['db'])
  await succeeded(cluster.createService('db', 'v1', '--mount', 'source=v2,target=/b'))
  const move = (change: (body: Volume) => Volume) =>
    runUntil(cluster, ['volume', 'move', 'v1', 'n3'], /^v1, v2: moving to n3/, change)

  const failed = await move((body) => failTransfer(body, 'no space', '', dataRemedies.freeSpace))
  assert.equal(failed.code, 1)
  assert.match(failed.err, /move of v1, v2 to n3 failed.*\nwhy: "no space"\ntry: free some space\n/)

  const { catalog } = cluster.api.mesh.view()
  const { out } = await succeeded(
    move((body) => completeTransfer(catalog, body, body.Transfer ?? assert.fail(), '')),
  )
  assert.match(out, /volume v1 is now on n3\nvolume v2 is now on n3\n$/)
})

test('listings show a move, and a move to the home cancels it', async () => {
  await using cluster = await VolumeCluster.start()
  cluster.addHome(1, 'v1')
  await succeeded(cluster.meshctl('volume', 'move', '--detach', 'v1', 'n3'))
  assert.match((await cluster.meshctl('volume', 'ls')).out, /^v1 +n2 .* moving to n3: waiting/m)
  assert.match((await cluster.meshctl('node', 'ls')).out, /n2 .* volume v1 is moving to n3/)
  assert.match((await cluster.meshctl('volume', 'move', 'v1', 'n1')).err, /already being copied/)
  await succeeded(cluster.meshctl('volume', 'move', 'v1', 'n2'))
  assert.deepEqual(
    [cluster.bodies[0]?.Transfer, cluster.bodies[0]?.Home],
    [undefined, cluster.id(1)],
  )
})

test('a move is refused if a node is down, and for a volume that is tied to a directory', async () => {
  await using cluster = await VolumeCluster.start()
  cluster.addHome(1, 'v1')
  const refusal = async (): Promise<string> => {
    const { code, err } = await cluster.meshctl('volume', 'move', 'v1', 'n3')
    assert.deepEqual([code, cluster.bodies[0]?.Transfer], [4, undefined])
    return err
  }
  cluster.api.mesh.setMember(cluster.id(2), 'dead')
  assert.match(await refusal(), /n3 is down/)
  cluster.api.mesh.setMember(cluster.id(1), 'dead')
  assert.match(await refusal(), /its home n2 is down[^]*volume restore/)
  edit(cluster, (body) => ({ ...body, Device: '/srv' }))
  assert.match(await refusal(), /tied to \/srv/)
})

test('the refusal to move a folder names the way by a backup', async () => {
  await using cluster = await VolumeCluster.start()
  cluster.addHome(1, '/srv/app.db')
  const { err } = await cluster.meshctl('volume', 'move', '/srv/app.db', 'n3')
  assert.match(
    err,
    /^try: stop its services, .* backup run and .* restore \/srv\/app\.db --node n3$/m,
  )
})

const stay = (body: Volume): Volume => ({ ...body, Drain: { Reason: 'it is too large' } })

test('a drain waits for the leader, and warns of a volume that stays', async () => {
  await using cluster = await VolumeCluster.start()
  cluster.addHome(1, 'v1', ['db'])
  await succeeded(cluster.createService('db', 'v1'))
  const args = ['node', 'update', '--availability', 'drain', 'n2']
  const { err } = await succeeded(runUntil(cluster, args, /^n2/, stay))
  assert.match(err, /^warning: volume v1 stays on n2: it is too large; a task of db waits for it/)
})

const fail = (body: Volume): Volume => ({ ...body, Drain: { Reason: 'x writes (try: stop it)' } })

test("a drain's warning keeps the remedy of a failed move", async () => {
  await using cluster = await VolumeCluster.start()
  cluster.addHome(1, 'v1', ['db'])
  await succeeded(cluster.createService('db', 'v1'))
  const args = ['node', 'update', '--availability', 'drain', 'n2']
  const { err } = await succeeded(runUntil(cluster, args, /^n2/, fail))
  assert.match(err, /stays on n2: x writes \(try: stop it\);/)
})

test('a drain names the replica that it waits for, and its command fails after ten minutes', async () => {
  await using cluster = await VolumeCluster.start()
  cluster.addHome(1, 'v1', ['db'])
  await succeeded(cluster.createService('db', 'v1'))
  const Drain = { Reason: 'db.2 is away', WaitsFor: { Service: 'db', Slot: 2 } }
  edit(cluster, (body) => ({ ...body, Drain }))

  const args = ['node', 'update', '--availability', 'drain', 'n2']
  const { code, err } = await meshctl(cluster.api.socketPath, args, { speedup: 2000 })
  assert.equal(code, 6)
  assert.match(
    err,
    /^the drain of n2 waits until db\.2 is back.*\n  try: .*service stop db\nerror:/,
  )
})
