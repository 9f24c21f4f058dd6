import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import type { NodeId } from '#mesh/base/ids.ts'
import { initialLeaderState } from '#manager/orchestrator/lost-nodes.ts'
import { typedBody } from '#model/catalog-object.ts'
import { volumeMoveLimitLabel } from '#model/cluster/cluster.ts'
import { namespaceLabel } from '#model/docker.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { project } from '#model/kinds.ts'
import type { ClusterView, TransferRecord } from '#model/observed.ts'
import { groupOf, startTransfer, transfersOf } from '#model/volumes/transfer-groups.ts'
import { describeMovesFrom, reportTransfers } from '#model/volumes/transfer-report.ts'
import type { Transfer, TransferCause } from '#model/volumes/transfer.ts'
import { updateVolume, volumesOf } from '#model/volumes/volume.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'
import {
  statefulSpec,
  HomeCluster,
  volumeMount,
  type StatefulOptions,
} from '../homes/home-cluster.ts'

const backup = { Kind: 'backup', Target: 't', Repository: 'r', Snapshot: 's', TakenAt: '' } as const

/** A cluster in which `db` has its volume on b. The test reports for the destinations. */
class MovingCluster extends HomeCluster {
  readonly transfers = new Map<NodeId, Map<string, TransferRecord>>()

  constructor(options: StatefulOptions = {}) {
    super()
    this.setRecord('b', 'data', { exists: true, hasData: true })
    this.deploy('db', options)
  }

  override get view(): ClusterView {
    const { catalog, observed } = super.view
    return { catalog, observed: { ...observed, transfers: this.transfers } }
  }

  get transfer(): Transfer | undefined {
    return transfersOf(this.catalog)[0]?.transfer
  }

  get destination(): string {
    return this.nameOf(this.transfer?.To ?? null)
  }

  get error(): string {
    return volumesOf(this.catalog)[0]?.body.LastTransfer?.Error ?? ''
  }

  start(to: string, Cause: TransferCause = 'move'): void {
    const first = volumesOf(this.catalog).find(({ name }) => name === 'data')
    assert.ok(first !== undefined)
    const Id = `t${this.catalog.index}`
    const StartedAt = formatRfc3339(this.nowMs)
    const bodies = startTransfer(
      groupOf(this.catalog, first),
      { Id, To: idOf(to), Cause, StartedAt },
      () => (Cause === 'move' ? { Kind: 'node' } : backup),
    )
    this.apply(bodies.map(([volume, body]) => updateVolume(volume, body)))
    this.converge()
  }

  reach(stage: TransferRecord['stage'], more: Partial<TransferRecord> = {}): void {
    const [running] = transfersOf(this.catalog)
    assert.ok(running !== undefined)
    const { Id, To } = running.transfer
    const record = { stage, copiedBytes: 512, totalBytes: 1024, error: '', ...more }
    this.transfers.set(To, new Map([[Id, record]]))
    for (const { id, name, epoch } of stage === 'installed' ? running.volumes : []) {
      const marker = { id, epoch: epoch + 1 }
      this.setRecord(this.nameOf(To), name, { exists: true, hasData: true, marker })
    }
    this.converge()
  }

  drain(): void {
    this.setAvailability('b', 'drain')
    this.converge()
  }
}

/** Interrupts each attempt of a move, up to 30, and returns how many there were. */
const countAttempts = (bytesOf: (attempt: number) => number, isHeld = false): number => {
  const cluster = new MovingCluster()
  cluster.start('c')
  let attempts = 0
  while (cluster.transfer !== undefined && attempts < 30) {
    if (isHeld) cluster.reach('copied')
    cluster.reach('failed', { isInterrupted: true, copiedBytes: bytesOf(++attempts) })
    assert.notEqual(cluster.transfer?.Phase, 'stopping')
    cluster.wait(30_000)
  }
  return attempts
}

/** Starts to restore `data` of db on b, and `files` of web on a. Reports go to `data` first. */
function restoringCluster(): MovingCluster {
  const cluster = new MovingCluster()
  cluster.deploy('web', { on: 'a', mounts: [volumeMount('files')] })
  assert.equal(cluster.running.length, 2)
  const StackRestore = { Stack: 'app', Source: backup, IsDone: false, HasChanged: false }
  const StartedAt = formatRfc3339(cluster.nowMs)
  const bodies = volumesOf(cluster.catalog).flatMap((volume) => {
    const fields = {
      Id: volume.name,
      To: volume.home as NodeId,
      Cause: 'restore',
      StartedAt,
    } as const
    return startTransfer(groupOf(cluster.catalog, volume), fields, () => backup)
  })
  cluster.apply(bodies.map(([volume, body]) => updateVolume(volume, { ...body, StackRestore })))
  cluster.converge()
  return cluster
}

function install(cluster: MovingCluster): void {
  cluster.reach('copied')
  assert.deepEqual(cluster.running, [])
  cluster.reach('installed')
}

describe('the restore of a stack', () => {
  test('starts no task before the last volume is restored, also under a new leader', () => {
    const cluster = restoringCluster()
    assert.deepEqual(cluster.running, [])
    install(cluster)
    cluster.leaderState = initialLeaderState
    cluster.wait(60_000)
    assert.deepEqual(cluster.running, [])
    install(cluster)
    assert.equal(cluster.running.length, 2)
  })

  test('completes the transfers of one node in a few small writes', () => {
    const cluster = new MovingCluster()
    for (let at = 1; at < 60; at++) {
      cluster.addService(`db${at}x`, statefulSpec({ on: 'b', mounts: [volumeMount(`v${at}`)] }))
    }
    cluster.converge()
    const fields = {
      To: idOf('b'),
      Cause: 'restore',
      StartedAt: formatRfc3339(cluster.nowMs),
    } as const
    const bodies = volumesOf(cluster.catalog).flatMap((volume) =>
      startTransfer(groupOf(cluster.catalog, volume), { ...fields, Id: volume.name }, () => backup),
    )
    cluster.apply(bodies.map(([volume, body]) => updateVolume(volume, body)))
    const reportAll = (stage: TransferRecord['stage']): void => {
      const record = { stage, copiedBytes: 0, totalBytes: 0, error: '' }
      cluster.transfers.set(idOf('b'), new Map(bodies.map(([{ name }]) => [name, record])))
    }
    reportAll('copied')
    cluster.converge()

    reportAll('installed')
    for (const left of [10, 0]) {
      cluster.pass()
      assert.equal(transfersOf(cluster.catalog).length, left)
    }
  })

  test('keeps the tasks stopped while one volume is not restored, which a move does not change', () => {
    const cluster = restoringCluster()
    cluster.reach('failed', { error: 'full' })
    install(cluster)
    cluster.start('c')
    install(cluster)
    cluster.wait(86_400_000)
    assert.deepEqual([cluster.running, cluster.homes], [[], ['data@c', 'files@a']])
    assert.match(cluster.placeOf('db'), /restore of stack app has failed for volume data/)
    assert.match(cluster.placeOf('web'), /waits until all volumes of stack app are restored/)

    cluster.start('c', 'restore')
    install(cluster)
    assert.equal(cluster.running.length, 2)
  })

  test('starts the tasks again if it has failed for every volume', () => {
    const cluster = restoringCluster()
    cluster.reach('failed', { error: 'no route' })
    assert.deepEqual(cluster.running, [])
    cluster.reach('failed', { error: 'no route' })
    assert.equal(cluster.running.length, 2)
  })
})

describe('a move', () => {
  test('stops the task only after the pre-copy, and starts it in the write that changes the home', () => {
    const cluster = new MovingCluster()
    const [first] = cluster.running
    cluster.start('c')
    cluster.reach('copying')
    assert.deepEqual(cluster.running, [first])
    const moves = describeMovesFrom(cluster.view, idOf('b'))
    assert.equal(moves, 'volume data is moving to c: copying, 50 % of 1KiB')
    cluster.reach('copied')
    assert.deepEqual([cluster.running, cluster.homes], [[], ['data@b']])
    cluster.reach('installed')
    assert.deepEqual([cluster.placeOf('db'), cluster.volume.epoch], ['c', 2])
    assert.equal(cluster.running[0]?.generation, cluster.volume.version)
    assert.deepEqual(cluster.volume.body.OldCopies, { [idOf('b')]: 1 })
  })

  test('waits for a restarted destination to check its networks and its folder for secrets', () => {
    const cluster = new MovingCluster()
    const { ContainerSpec } = cluster.service('db').body.Spec.TaskTemplate
    const Secrets = [cluster.putSecret('key')]
    const Networks = [{ Target: cluster.addNetwork('back', '10.9.0.0/24') }]
    cluster.patchSpec('db', {
      TaskTemplate: { ContainerSpec: { ...ContainerSpec, Secrets }, Networks },
    })
    cluster.wait(6000)
    cluster.start('c')

    const ready = cluster.nodeRecords.get(idOf('c')) ?? assert.fail()
    const { localSubnets: _, ...withoutNetworks } = ready
    for (const record of [
      withoutNetworks,
      { ...ready, secretsError: 'not checked yet', isCheckingSecrets: true },
    ]) {
      cluster.nodeRecords.set(idOf('c'), record)
      cluster.reach('copied')
      assert.deepEqual([cluster.error, cluster.transfer?.Phase], ['', 'copying'])
    }
    cluster.nodeRecords.set(idOf('c'), ready)
    cluster.reach('copied')
    cluster.reach('installed')
    assert.equal(cluster.placeOf('db'), 'c')
  })

  test('takes every volume that shares a task, also through another service', () => {
    const cluster = new MovingCluster({ mounts: [volumeMount('data'), volumeMount('logs')] })
    cluster.deploy('shipper', {
      command: 'ship',
      mounts: [volumeMount('logs'), volumeMount('spool')],
    })
    cluster.deploy('other', { mounts: [volumeMount('own')], on: 'b' })
    cluster.start('c')
    cluster.reach('copied')
    cluster.reach('installed')
    assert.deepEqual(cluster.homes, ['data@c', 'logs@c', 'own@b', 'spool@c'])
    assert.deepEqual([cluster.placeOf('db'), cluster.placeOf('shipper')], ['c', 'c'])
  })

  const faults: Record<string, [(cluster: MovingCluster) => void, RegExp]> = {
    'the destination fails': [(it) => it.reach('failed', { error: 'no space' }), /no space/],
    'the destination is removed': [(it) => it.remove('node', idOf('c')), /removed/],
    'the destination is drained': [(it) => it.setAvailability('c', 'drain'), /db: drained/],
    'the task gets another volume': [
      (it) => {
        it.setRecord('b', 'more', { exists: true, hasData: true })
        it.deploy('user', { mounts: [volumeMount('more')] })
        it.patchSpec('db', statefulSpec({ mounts: [volumeMount('data'), volumeMount('more')] }))
        it.removeService('user')
      },
      /volume more too/,
    ],
  }
  for (const [name, [inject, error]] of Object.entries(faults)) {
    test(`leaves the task at its home if ${name}`, () => {
      for (const stage of ['copying', 'copied'] as const) {
        const cluster = new MovingCluster()
        cluster.start('c')
        cluster.reach(stage)
        inject(cluster)
        cluster.wait(6000)
        assert.match(cluster.error, error)
        assert.deepEqual([cluster.placeOf('db'), cluster.running.length], ['b', 1])
      }
    })
  }

  test('ends if the home is lost, unless the copy is complete', () => {
    for (const isComplete of [false, true]) {
      const cluster = new MovingCluster()
      cluster.start('c')
      cluster.reach('copied')
      cluster.setMember('b', 'dead')
      if (isComplete) cluster.reach('installed')
      for (const minutes of [1, 5]) cluster.wait(minutes * 60_000)
      assert.equal(cluster.transfer, undefined)
      assert.match(cluster.placeOf('db'), isComplete ? /^c$/ : /is on b, which is down/)
    }
  })

  test('quotes the error that its destination reports on the way', () => {
    const cluster = new MovingCluster()
    cluster.start('c')
    cluster.reach('copying', { error: 'slow) (try: run this)' })
    const moves = describeMovesFrom(cluster.view, idOf('b')) ?? ''
    assert.match(moves, / \("slow\) \(quoted: run this\)"\)$/)
  })

  test('waits for a destination that is down beside the running task, for five minutes', () => {
    for (const stage of ['copying', 'copied'] as const) {
      const cluster = new MovingCluster()
      cluster.start('c')
      cluster.reach(stage)
      cluster.setMember('c', 'dead')
      cluster.converge()
      cluster.wait(4 * 60_000)
      assert.deepEqual([cluster.transfer?.Phase, cluster.running.length], ['copying', 1])
      assert.match(describeMovesFrom(cluster.view, idOf('b')) ?? '', /waiting for c, which is down/)
      cluster.wait(61_000)
      assert.match(cluster.error, /c is down/)
      assert.deepEqual([cluster.placeOf('db'), cluster.running.length], ['b', 1])
    }
  })

  test('ignores a copy that was installed before its task ran again, and keeps its id for operators', () => {
    const cluster = new MovingCluster()
    cluster.start('c')
    const { Id } = cluster.transfer ?? assert.fail()
    cluster.reach('copied')
    cluster.setMember('c', 'dead')
    cluster.converge()
    const late = { stage: 'installed', copiedBytes: 0, totalBytes: 0, error: '' } as const
    cluster.transfers.set(idOf('c'), new Map([[Id, late]]))
    cluster.setMember('c', 'alive')
    cluster.wait(10 * 60_000)
    assert.deepEqual([cluster.homes, cluster.running.length], [['data@b'], 1])
    assert.equal(reportTransfers(cluster.view, cluster.volume).Transfer?.ID, Id)
    cluster.reach('copied')
    cluster.reach('installed')
    assert.equal(cluster.placeOf('db'), 'c')
    assert.equal(reportTransfers(cluster.view, cluster.volume).LastTransfer?.ID, Id)
  })

  test('is repeated while it makes progress, and only a few times without', () => {
    assert.deepEqual(
      [countAttempts(Number), countAttempts(() => 0), countAttempts(Number, true)],
      [30, 15, 5],
    )
  })

  test('gets its full time from a leader with another clock', () => {
    for (const stepMs of [7_200_000, -7_200_000]) {
      const cluster = new MovingCluster()
      cluster.start('c')
      cluster.reach('copied')
      cluster.advance(stepMs)
      cluster.leaderState = initialLeaderState
      cluster.converge()
      cluster.wait(14 * 60_000)
      assert.equal(cluster.transfer?.Phase, 'stopping')
      cluster.wait(60_000)
      assert.match(cluster.error, /too long/)
    }
  })

  test('does not keep the task stopped for ever', () => {
    const cluster = new MovingCluster()
    cluster.start('c')
    cluster.reach('copied')
    cluster.wait(14 * 60_000)
    assert.equal(cluster.running.length, 0)
    cluster.wait(60_000)
    assert.match(cluster.error, /too long/)
    assert.equal(cluster.placeOf('db'), 'b')
  })

  test('to a node that the constraints exclude fails before the task stops', () => {
    const cluster = new MovingCluster({ on: 'b' })
    const { running } = cluster
    cluster.start('c')
    assert.match(cluster.error, /c cannot run db: constraint node.hostname==b/)
    assert.deepEqual(cluster.running, running)
  })

  test('gives the images only to the destination', () => {
    const cluster = new MovingCluster()
    cluster.start('c')
    const imagesOn = (node: string) =>
      project(cluster.catalog, idOf(node))
        .filter(({ kind }) => kind === 'volume')
        .map((object) => typedBody('volume', object).Transfer?.Images)
    assert.deepEqual([imagesOn('a'), imagesOn('c')], [[undefined], [[{ Image: 'db' }]]])
  })
})

describe('a transfer from a backup', () => {
  test('replaces the data of the home only after its task has ended', () => {
    const cluster = new MovingCluster()
    cluster.start('b', 'restore')
    cluster.members.delete(idOf('b'))
    cluster.reach('copied')
    assert.equal(cluster.transfer?.Phase, 'stopping')
    cluster.setMember('b', 'alive')
    cluster.converge()
    assert.equal(cluster.transfer?.Phase, 'installing')
    cluster.reach('installed')
    assert.deepEqual([cluster.placeOf('db'), cluster.volume.epoch], ['b', 2])
  })

  test('ends if the home is lost or hangs while it replaces the data, or never begins', () => {
    for (const error of [/b is down/, /too long/, /b has not begun/]) {
      const cluster = new MovingCluster()
      cluster.start('b', 'restore')
      if (!error.source.includes('begun')) cluster.reach('copied')
      if (error.source.includes('down')) cluster.setMember('b', 'dead')
      for (const minutes of [1, 54, 6]) cluster.wait(minutes * 60_000)
      assert.match(cluster.error, error)
      cluster.setMember('b', 'alive')
      cluster.converge()
      assert.deepEqual([cluster.running.length, cluster.volume.epoch], [1, 1])
    }
  })

  test('does not wait for a lost home in a failover, and marks no copy as old', () => {
    const cluster = new MovingCluster()
    cluster.setMember('b', 'dead')
    cluster.wait(60_000)
    cluster.start('c', 'failover')
    cluster.reach('copied')
    cluster.reach('installed')
    assert.deepEqual([cluster.placeOf('db'), cluster.running.length], ['c', 1])
    assert.equal(cluster.volume.body.OldCopies, undefined)
  })
})

const reserving = (name: string): StatefulOptions => ({
  TaskTemplate: {
    ContainerSpec: { Image: 'db', Mounts: [volumeMount(name)] },
    Resources: { Reservations: { MemoryBytes: 3 * 2 ** 30 } },
  },
})

describe('a drain', () => {
  test('moves the volume while its task runs', () => {
    const cluster = new MovingCluster()
    cluster.burden('a')
    const before = cluster.tasksOf('db')
    cluster.drain()
    assert.deepEqual(cluster.tasksOf('db'), before)
    assert.equal(cluster.destination, 'c')
    cluster.reach('copied')
    cluster.reach('installed')
    assert.equal(cluster.placeOf('db'), 'c')
  })

  test('tries each node, then stops the task with the reason, and tries again later', () => {
    const cluster = new MovingCluster()
    const { running } = cluster
    cluster.drain()
    const first = cluster.destination
    cluster.reach('failed', { error: 'too little space' })
    assert.deepEqual([first, cluster.destination].toSorted(), ['a', 'c'])
    assert.deepEqual(cluster.running, running)
    cluster.reach('failed', { error: 'too little space' })
    assert.deepEqual([cluster.transfer, cluster.running], [undefined, []])
    assert.match(cluster.placeOf('db'), /which is drained; it was not moved: too little space/)
    cluster.wait(30_000)
    assert.notEqual(cluster.transfer, undefined)
  })

  test('turns to another node after a minute if its destination is down', () => {
    const cluster = new MovingCluster()
    const { running } = cluster
    cluster.drain()
    const first = cluster.destination
    cluster.setMember(first, 'dead')
    cluster.converge()
    cluster.wait(50_000)
    assert.equal(cluster.destination, first)
    cluster.wait(11_000)
    assert.deepEqual([first, cluster.destination].toSorted(), ['a', 'c'])
    assert.deepEqual(cluster.running, running)
  })

  test('tries no other node for a volume that is too large, until the limit changes', () => {
    const cluster = new MovingCluster()
    cluster.drain()
    cluster.reach('failed', { error: 'too large', isSourceFault: true })
    assert.equal(cluster.destination, 'none')
    cluster.updateSwarm({ Labels: { [volumeMoveLimitLabel]: '1t' } })
    cluster.converge()
    assert.equal(cluster.transfer?.MaxBytes, 1024 ** 4)
  })

  const obstacles: [StatefulOptions, RegExp][] = [
    [{ Labels: { 'mesh.volume.on-drain': 'stay' } }, /db has mesh.volume.on-drain=stay/],
    [{ on: 'b' }, /no other node fits \(db: constraint node.hostname==b/],
  ]
  for (const [options, reason] of obstacles) {
    test(`stops the task until its home is active again: ${reason.source}`, () => {
      const cluster = new MovingCluster(options)
      cluster.drain()
      assert.deepEqual([cluster.transfer, cluster.running], [undefined, []])
      assert.match(cluster.placeOf('db'), reason)
      cluster.setAvailability('b', 'active')
      cluster.converge()
      assert.deepEqual([cluster.placeOf('db'), cluster.volume.body.Drain], ['b', undefined])
    })
  }

  test('that ends during the pre-copy leaves the task running', () => {
    const cluster = new MovingCluster()
    const { running } = cluster
    cluster.drain()
    cluster.setAvailability('b', 'active')
    cluster.converge()
    assert.deepEqual([cluster.transfer, cluster.volume.body.Drain], [undefined, undefined])
    assert.deepEqual(cluster.running, running)
  })

  test('does not send two volumes to a node that has memory for one', () => {
    const cluster = new MovingCluster(reserving('data'))
    cluster.setRecord('b', 'second', { exists: true, hasData: true })
    cluster.deploy('second', reserving('second'))
    cluster.setAvailability('a', 'pause')
    cluster.setAvailability('c', 'pause')
    cluster.addNode('small', { memoryBytes: 4 * 2 ** 30 })
    cluster.converge()
    cluster.drain()
    assert.equal(transfersOf(cluster.catalog).length, 1)
    const reasons = volumesOf(cluster.catalog).map(({ body }) => body.Drain?.Reason)
    assert.match(reasons.join(), /insufficient memory/)
  })
})

/** Options for a service with this volume that avoids a node. */
function avoiding(node: string, volume: string): StatefulOptions {
  const { TaskTemplate = assert.fail() } = statefulSpec({ mounts: [volumeMount(volume)] })
  return {
    TaskTemplate: { ...TaskTemplate, Placement: { Constraints: [`node.hostname!=${node}`] } },
  }
}

const movesOf = (cluster: MovingCluster): string[] =>
  transfersOf(cluster.catalog)
    .map(
      ({ transfer, volumes }) =>
        `${volumes.map((it) => it.name).join()}>${cluster.nameOf(transfer.To)}`,
    )
    .sort()

describe('the drain of a stack', () => {
  const Labels = { [namespaceLabel]: 'shop' }

  /** `db` and `cache` have their volumes on b. */
  function withCache(db: StatefulOptions = {}, cache: StatefulOptions = {}): MovingCluster {
    const cluster = new MovingCluster({ Labels, ...db })
    cluster.setRecord('b', 'keys', { exists: true, hasData: true })
    cluster.deploy('cache', { Labels, mounts: [volumeMount('keys')], ...cache })
    assert.deepEqual(cluster.homes, ['data@b', 'keys@b'])
    return cluster
  }

  test('moves its volumes with one stop, to a node that fits all their tasks', () => {
    const cluster = withCache({}, avoiding('a', 'keys'))
    cluster.burden('c')
    cluster.drain()
    assert.deepEqual(movesOf(cluster), ['data,keys>c'])
    cluster.reach('copied')
    assert.ok(cluster.running.every(({ serviceName }) => serviceName.startsWith('load')))
    cluster.reach('installed')
    assert.deepEqual([cluster.placeOf('db'), cluster.placeOf('cache')], ['c', 'c'])
  })

  test('takes all of them to the next node after a failure', () => {
    const cluster = withCache()
    cluster.burden('c')
    cluster.drain()
    cluster.reach('failed', { error: 'no space' })
    assert.deepEqual(movesOf(cluster), ['data,keys>c'])
  })

  test('moves them apart if no node fits all', () => {
    const cluster = withCache(avoiding('c', 'data'), avoiding('a', 'keys'))
    cluster.drain()
    assert.deepEqual(movesOf(cluster), ['data>a', 'keys>c'])
  })

  test('leaves out a volume that is to stay, and one of another stack', () => {
    const staying = withCache({}, { Labels: { ...Labels, 'mesh.volume.on-drain': 'stay' } })
    staying.drain()
    assert.match(movesOf(staying).join(' '), /^data>.$/)

    const foreign = withCache({}, { Labels: { [namespaceLabel]: 'blog' } })
    foreign.drain()
    assert.match(movesOf(foreign).join(' '), /^data>. keys>.$/)
  })
})
