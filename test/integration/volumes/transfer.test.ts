// Two nodes' drivers with real rsync and real folders. The test takes the place of the leader.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { existsSync, linkSync, mkdirSync, readdirSync, readFileSync } from 'node:fs'
import { lstatSync, renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { mkdtempDisposable, open } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Duplex } from 'node:stream'
import { test } from 'node:test'
import type { NodeId } from '#mesh/base/ids.ts'
import { silentLog } from '#mesh/base/log.ts'
import { toJson } from '#model/catalog-object.ts'
import type { TransferRecord } from '#model/observed.ts'
import { completeTransfer, failTransfer } from '#model/volumes/transfer-groups.ts'
import { firstIdOf, type Transfer } from '#model/volumes/transfer.ts'
import {
  findDataFault,
  updateVolume,
  volumesOf,
  type Volume,
  type VolumeView,
} from '#model/volumes/volume.ts'
import { DataAccess } from '#node/data/access.ts'
import type { NodeStreams } from '#node/streams/node-streams.ts'
import { sweepVolume } from '#node/transfer/sweep.ts'
import type { TransferContext } from '#node/transfer/transfer-context.ts'
import type { VolumeUser } from '#node/containers/engine-volumes.ts'
import { TransferReceiver } from '#node/transfer/transfer-receiver.ts'
import { TransferSender } from '#node/transfer/transfer-sender.ts'
import { readMarker, volumePaths, writeMarker } from '#node/volumes/volume-files.ts'
import { identifyFolder, readFolder } from '#node/volumes/volume-folder.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { waitFor } from '#test/support/eventually.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'
import { StreamNetwork } from '#test/support/fakes/node-streams.ts'
import { buildTree, changeTree, describeTree } from '#test/support/volumes/file-tree.ts'
import { volumeUser } from '#test/support/fakes/fake-volumes.ts'

const { signal } = new AbortController()
const backup = { Kind: 'backup', Target: 't', Repository: 'r', Snapshot: 's', TakenAt: '' } as const

/** Nodes a and b, of which a is the home of the volume `data`. */
class Pair implements AsyncDisposable {
  readonly cluster = new FakeCluster()
  readonly users: Record<string, VolumeUser[]> = { a: [], b: [] }
  readonly roots: Record<string, string> = {}
  readonly streams: Record<string, NodeStreams> = {}
  readonly #records = new Map<string, TransferRecord>()
  readonly #daemons = new Map<string, AsyncDisposableStack>()
  readonly #listeners = new Set<() => void>()
  readonly #network = new StreamNetwork()
  readonly #scope = new AsyncDisposableStack()
  fills = 0
  receivedBytes = 0
  /** All connections break when so many bytes have been received. */
  cutAtBytes = Infinity
  /** The mount options of the volume on each engine. */
  readonly options: Record<string, Readonly<Record<string, string>>> = { a: {} }
  /** Stands in for a backup. */
  fill = (folder: string): void | Promise<void> => writeFileSync(join(folder, 'file'), 'restored')
  /** Called with the step of each request to the home. */
  onRequest: (step: string) => void = () => {}
  /** Is added to the monotonic clock of b. */
  elapsedMs = 0
  /** Is added to the wall clocks. */
  aheadMs = 0

  static async start(rootOfB = 'b'): Promise<Pair> {
    const pair = new Pair()
    const { path } = pair.#scope.use(await mkdtempDisposable(join(tmpdir(), 'transfer-')))
    Object.assign(pair.roots, { a: join(path, 'a'), b: join(path, rootOfB) })
    mkdirSync(pair.paths('a').data, { recursive: true })
    mkdirSync(join(path, rootOfB, 'volumes'), { recursive: true })
    writeFileSync(join(pair.paths('a').data, 'file'), 'first')
    await writeMarker(pair.paths('a'), { id: 'v', epoch: 1 })
    const body = toJson({ Name: 'data', Home: idOf('a'), Epoch: 1, Services: [] })
    pair.cluster.apply([{ kind: 'create', object: { kind: 'volume', id: 'v', claims: [], body } }])
    for (const node of ['a', 'b']) pair.cluster.addNode(node)
    for (const node of ['a', 'b']) await pair.restart(node)
    return pair
  }

  paths(node: string): ReturnType<typeof volumePaths> {
    return volumePaths(this.roots[node] ?? '', 'data')
  }

  /** The entries of the volume's directory, without times. */
  entries(node: string): string[] {
    const { directory } = this.paths(node)
    const names = existsSync(directory) ? readdirSync(directory) : []
    return names.map((name) => name.replace(/-2.*/, '')).toSorted()
  }

  /** The content of `file` in the entry whose name starts with `prefix`. */
  read(node: string, prefix: string): string {
    const { directory } = this.paths(node)
    const name = readdirSync(directory).find((entry) => entry.startsWith(prefix)) ?? ''
    return readFileSync(join(directory, name, 'file'), 'utf8')
  }

  context(node: string): TransferContext {
    const streams = this.streams[node] ?? assert.fail()
    const monotonicMs = () => systemClock.monotonicMs() + (node === 'b' ? this.elapsedMs : 0)
    return {
      self: idOf(node),
      view: () => this.cluster.view,
      watchView: (listener) => {
        this.#listeners.add(listener)
        return () => void this.#listeners.delete(listener)
      },
      streams: {
        serve: (service, handler) => streams.serve(service, handler),
        open: (to, service, params, abort) => {
          this.onRequest(params['step'] ?? '')
          const opening = streams.open(to, service, params, abort)
          return opening.then((stream) => this.#count(stream))
        },
      },
      engine: {
        dataRoot: async () => this.roots[node] ?? '',
        inspect: async () => {
          const options = this.options[node]
          return options === undefined ? null : { driver: 'local', options, labels: {} }
        },
        create: async (_name, { options = {} }) => {
          this.options[node] ??= options
          mkdirSync(this.paths(node).data, { recursive: true })
        },
        remove: async () => rmSync(this.paths(node).directory, { recursive: true }),
        findHiddenFiles: async () => null,
        usersOf: async () => this.users[node] ?? [],
      },
      access: new DataAccess(),
      pullImage: async () => {},
      onChanged: () => {},
      clock: { ...systemClock, monotonicMs, nowMs: () => Date.now() + this.aheadMs },
      log: silentLog,
    }
  }

  #count(stream: Duplex): Duplex {
    const push = stream.push.bind(stream)
    stream.push = (chunk: Buffer | null): boolean => {
      this.receivedBytes += chunk?.length ?? 0
      if (this.receivedBytes < this.cutAtBytes) return push(chunk)
      this.cutAtBytes = Infinity
      for (const socket of this.#network.sockets) socket.destroy()
      return push(chunk)
    }
    return stream
  }

  async restart(node: string): Promise<void> {
    await this.#daemons.get(node)?.disposeAsync()
    const daemon = new AsyncDisposableStack()
    this.#daemons.set(node, daemon)
    this.streams[node] = daemon.use(await this.#network.add(idOf(node)))
    daemon.use(new TransferSender(this.context(node)))
    daemon.use(
      new TransferReceiver({
        ...this.context(node),
        publish: (key, value) => this.#records.set(key, value as unknown as TransferRecord),
        fillFromBackup: async ({ folder }) => {
          this.fills++
          await this.fill(folder)
        },
      }),
    )
  }

  get volume(): VolumeView {
    return volumesOf(this.cluster.catalog)[0] ?? assert.fail()
  }

  get transfer(): Transfer {
    return this.volume.body.Transfer ?? assert.fail()
  }

  write(body: Volume): void {
    this.cluster.apply([updateVolume(this.volume, body)])
    for (const listener of this.#listeners) listener()
  }

  begin(to: string, more: Partial<Transfer> = {}): void {
    const Id = `t${this.cluster.catalog.index}`
    const To: NodeId = idOf(to)
    const fields = { Cause: 'move', Source: { Kind: 'node' }, Phase: 'copying' } as const
    this.write({ ...this.volume.body, Transfer: { Id, To, ...fields, StartedAt: '', ...more } })
  }

  enter(Phase: Transfer['Phase']): void {
    this.write({ ...this.volume.body, Transfer: { ...this.transfer, Phase } })
  }

  /** Starts the next attempt, as the leader does after an interruption. */
  resume(): void {
    const Id = `t${this.cluster.catalog.index}`
    const FirstId = firstIdOf(this.transfer)
    const Resumed = { FirstId, StartedAt: '', CopiedBytes: 0, Failures: 0, Holds: 0 }
    this.write({
      ...this.volume.body,
      Transfer: { ...this.transfer, Id, Phase: 'copying', Resumed },
    })
  }

  get record(): TransferRecord | undefined {
    return this.#records.get(`transfer/${this.transfer.Id}`)
  }

  /** Waits for a stage, and returns the error. Any other failure fails the test. */
  async reach(stage: TransferRecord['stage']): Promise<string> {
    const record = () => this.record
    await waitFor(stage, () => [stage, 'failed'].includes(record()?.stage ?? ''))
    assert.equal(record()?.stage, stage, record()?.error ?? '')
    return record()?.error ?? ''
  }

  /** Why no task could start on the data of the home now. */
  async fault(): Promise<string | undefined> {
    return findDataFault(this.volume, (await readFolder(this.paths('a'))).record)?.kind
  }

  /** Gives `_data` a small disk of its own, with the same content. */
  mountDisk(node: string, size = '4m'): void {
    const { data } = this.paths(node)
    mkdirSync(data, { recursive: true })
    const isFilled = existsSync(join(data, 'file'))
    rmSync(join(data, 'file'), { force: true })
    execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${size}`, 'tmpfs', data])
    this.#scope.defer(() => void execFileSync('umount', [data]))
    if (isFilled) writeFileSync(join(data, 'file'), 'first')
  }

  complete(): void {
    this.write(completeTransfer(this.cluster.catalog, this.volume.body, this.transfer, ''))
  }

  abort(): void {
    this.write(failTransfer(this.volume.body, 'test', ''))
  }

  async expectEntries(node: string, entries: readonly string[]): Promise<void> {
    await waitFor(
      `${entries.join()} on ${node}`,
      () => this.entries(node).join() === entries.join(),
    )
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const daemon of this.#daemons.values()) await daemon.disposeAsync()
    this.#network[Symbol.dispose]()
    await this.#scope.disposeAsync()
  }
}

test('a move copies exactly, keeps the old copy for a week, and can go back', async () => {
  await using pair = await Pair.start()
  const a = pair.paths('a')
  const b = pair.paths('b')
  buildTree(a.data)
  pair.begin('b')
  await pair.reach('copied')
  assert.deepEqual(readdirSync(b.data), [])
  changeTree(a.data)
  const expected = describeTree(a.data)
  pair.enter('stopping')
  await pair.reach('installed')
  assert.deepEqual(describeTree(b.data), expected)
  assert.deepEqual(await readMarker(b), { id: 'v', epoch: 2 })
  assert.deepEqual(describeTree(a.data), expected)
  pair.complete()
  await pair.expectEntries('a', ['_data', 'old'])
  await pair.expectEntries('b', ['_data', 'meshd.json'])
  assert.deepEqual(readdirSync(a.data), [])

  const sweepAfter = async (days: number): Promise<string[]> => {
    const clock = { ...systemClock, nowMs: () => Date.now() + days * 86_400_000 }
    await sweepVolume({ ...pair.context('a'), clock }, 'data', a, signal)
    return pair.entries('a')
  }
  const record = { exists: true, hasData: true, marker: { id: 'v', epoch: 2 } }
  pair.cluster.volumes.set(idOf('b'), new Map([['data', record]]))
  assert.deepEqual(await sweepAfter(6), ['_data', 'old'])
  pair.cluster.setMember('b', 'dead')
  assert.deepEqual(await sweepAfter(8), ['_data', 'old'], 'it may be the only copy')
  pair.cluster.setMember('b', 'alive')

  writeFileSync(join(b.data, 'file'), 'later')
  pair.begin('a')
  await pair.reach('copied')
  pair.enter('stopping')
  await pair.reach('installed')
  assert.deepEqual([pair.read('a', '_data'), pair.read('a', 'old')], ['later', 'first'])
  pair.complete()
  await pair.expectEntries('a', ['_data', 'meshd.json', 'old'])
  const report = (more: object): unknown =>
    pair.cluster.volumes.set(
      idOf('a'),
      new Map([['data', { ...record, marker: { id: 'v', epoch: 3 }, ...more }]]),
    )
  report({ hasData: false, isOtherFolder: true })
  assert.deepEqual(await sweepAfter(8), ['_data', 'meshd.json', 'old'], 'its disk is missing')
  report({})
  assert.deepEqual(await sweepAfter(8), ['_data', 'meshd.json'])
})

test('after a long pre-copy, the changes are sent while the task still runs', async () => {
  await using pair = await Pair.start()
  pair.onRequest = (step) => {
    if (step === 'pre-copy') pair.elapsedMs = 60_000
    if (step === 'catch-up') writeFileSync(join(pair.paths('a').data, 'file'), 'later')
  }
  pair.begin('b')
  await pair.reach('copied')
  assert.equal(pair.read('b', 'incoming'), 'later')
})

test('the changed blocks of a large file arrive before rsync reads it, and never through a link', async () => {
  await using pair = await Pair.start()
  const a = pair.paths('a')
  const b = pair.paths('b')
  const content = randomBytes(5 << 20)
  mkdirSync(join(a.data, 'folder'))
  for (const name of ['table', 'linked', 'folder/table']) writeFileSync(join(a.data, name), content)
  pair.begin('b')
  await pair.reach('copied')
  const outside = join(pair.roots['b'] ?? '', 'outside')
  renameSync(join(b.incoming, 'folder'), outside)
  symlinkSync(outside, join(b.incoming, 'folder'))
  linkSync(join(b.incoming, 'linked'), join(outside, 'linked'))
  const changed = Buffer.concat([content, randomBytes(3 * 8192)])
  for (const offset of [0, 8191, 3 << 20]) changed.write('changed', offset)
  for (const name of ['table', 'linked', 'folder/table', 'new']) {
    writeFileSync(join(a.data, name), changed)
  }
  let isPatched = false
  pair.onRequest = (step) => {
    if (step === 'changed') isPatched = readFileSync(join(b.incoming, 'table')).equals(changed)
  }
  pair.enter('stopping')
  await pair.reach('installed')
  assert.ok(isPatched)
  assert.deepEqual(describeTree(b.data), describeTree(a.data))
  for (const name of ['table', 'linked']) {
    assert.ok(readFileSync(join(outside, name)).equals(content))
  }
})

test('an interrupted move keeps a part of a large file, and trusts nothing that a power cut may have dropped', async () => {
  await using pair = await Pair.start()
  const a = pair.paths('a')
  const b = pair.paths('b')
  writeFileSync(join(a.data, 'large'), randomBytes(32 << 20))
  // Only the files of the last two seconds are sent again in the final copy.
  pair.aheadMs = 60_000
  pair.cutAtBytes = 20 << 20
  pair.begin('b')
  await pair.reach('failed')
  assert.equal(pair.record?.isInterrupted, true)
  const zero = join(b.incoming, 'file')
  writeFileSync(zero, Buffer.alloc('first'.length))
  execFileSync('touch', ['-r', join(a.data, 'file'), zero])
  await pair.restart('b')
  await pair.restart('a')
  pair.resume()
  await pair.reach('copied')
  pair.enter('stopping')
  await pair.reach('installed')
  assert.deepEqual(describeTree(b.data), describeTree(a.data))
  assert.ok(pair.receivedBytes < 36 << 20, `${pair.receivedBytes} bytes were sent`)
})

test('a later attempt undoes an installation, and sends what the task has written since', async () => {
  await using pair = await Pair.start()
  const a = pair.paths('a')
  const b = pair.paths('b')
  buildTree(a.data)
  mkdirSync(b.data, { recursive: true })
  writeFileSync(join(b.data, 'file'), 'foreign')
  pair.begin('b')
  await pair.reach('copied')
  pair.enter('stopping')
  await pair.reach('installed')
  changeTree(a.data)
  pair.resume()
  await pair.reach('copied')
  assert.equal(pair.read('b', '_data'), 'foreign')
  pair.enter('stopping')
  await pair.reach('installed')
  assert.deepEqual(describeTree(b.data), describeTree(a.data))
  pair.complete()
  await pair.expectEntries('b', ['_data', 'kept', 'meshd.json'])
  assert.equal(pair.read('b', 'kept'), 'foreign')
})

test('a later attempt of a restore lets the task run on its former data, and fills nothing twice', async () => {
  await using pair = await Pair.start()
  await beginInstall(pair)
  await pair.reach('installed')
  pair.resume()
  await pair.reach('copied')
  assert.deepEqual([pair.read('a', '_data'), await pair.fault()], ['first', undefined])
  pair.enter('installing')
  await pair.reach('installed')
  pair.complete()
  await pair.expectEntries('a', ['_data', 'meshd.json', 'old'])
  assert.deepEqual(
    [pair.read('a', '_data'), pair.read('a', 'old'), pair.fills],
    ['restored', 'first', 1],
  )
})

test('copies from a stuck source hold up only those from the same source', async () => {
  await using pair = await Pair.start()
  const released = Promise.withResolvers<void>()
  pair.fill = () => released.promise
  for (const [at, Target] of ['stuck', 'stuck', 'stuck', 'other'].entries()) {
    const Name = `data${at}`
    mkdirSync(volumePaths(pair.roots['b'] ?? '', Name).data, { recursive: true })
    const fields = { Cause: 'failover', Phase: 'copying', StartedAt: '' }
    const Transfer = { Id: Name, To: idOf('b'), Source: { ...backup, Target }, ...fields }
    const body = toJson({ Name, Home: idOf('a'), Epoch: 1, Services: [], Transfer })
    pair.cluster.apply([
      { kind: 'create', object: { kind: 'volume', id: `w${at}`, claims: [], body } },
    ])
  }
  try {
    pair.write(pair.volume.body)
    await waitFor('two copies run', () => pair.fills === 2)
    pair.elapsedMs = 60_000
    pair.write(pair.volume.body)
    await waitFor('a third runs', () => pair.fills === 3)
    const hasBegun = (name: string) => existsSync(volumePaths(pair.roots['b'] ?? '', name).incoming)
    assert.deepEqual([hasBegun('data2'), hasBegun('data3')], [false, true])
  } finally {
    released.resolve()
  }
})

test('a copy that was installed for a move that failed is set aside, and foreign data is kept', async () => {
  await using pair = await Pair.start()
  mkdirSync(pair.paths('b').data, { recursive: true })
  writeFileSync(join(pair.paths('b').data, 'file'), 'foreign')
  pair.begin('b')
  await pair.reach('copied')
  pair.enter('stopping')
  await pair.reach('installed')
  // The leader may still complete the move, so a restart must undo nothing.
  await pair.restart('b')
  await pair.reach('installed')
  assert.equal(pair.read('b', '_data'), 'first')
  pair.abort()
  await pair.expectEntries('b', ['_data', 'kept', 'old'])
  assert.deepEqual([pair.read('b', 'kept'), pair.read('a', '_data')], ['foreign', 'first'])
})

test('there is no final copy after a restart of the home, or beside a writer', async () => {
  await using pair = await Pair.start()
  const faults: [() => unknown, RegExp][] = [
    [() => pair.restart('a'), /on a, its meshd has restarted/],
    [
      () => pair.users['a']?.push(volumeUser({ name: 'x', taskId: '', isOwnTask: false })),
      /container x writes/,
    ],
  ]
  for (const [inject, error] of faults) {
    pair.begin('b')
    await pair.reach('copied')
    await inject()
    pair.enter('stopping')
    assert.match(await pair.reach('failed'), error)
    pair.abort()
    await pair.expectEntries('b', [])
  }
})

test('a move is refused for its size, for other user ids, and without the valid data', async () => {
  await using pair = await Pair.start('100000.100000')
  const refusal = async (more: Partial<Transfer> = {}): Promise<string> => {
    pair.begin('b', more)
    const error = await pair.reach('failed')
    pair.abort()
    return error
  }
  assert.match(await refusal({ MaxBytes: 1 }), /a drain moves less than 1B/)
  assert.match(await refusal(), /userns-remap/)
  rmSync(pair.paths('a').marker)
  assert.match(await refusal(), /the data of volume data is missing/)
  assert.deepEqual(pair.entries('b'), [])
})

test('the home serves only the destination of the move', async () => {
  await using pair = await Pair.start()
  pair.cluster.addNode('c')
  await pair.restart('c')
  pair.begin('b', { Phase: 'stopping' })
  const clock = {
    ...systemClock,
    after: (_ms: number, act: () => void) => systemClock.after(0, act),
  }
  using scope = new DisposableStack()
  scope.use(new TransferSender({ ...pair.context('a'), clock }))
  const params = { transfer: pair.transfer.Id, volume: 'v', step: 'describe' }
  const opened = pair.streams['c']?.open(idOf('a'), 'transfer', params, signal)
  await assert.rejects(opened ?? assert.fail(), /no such move/)
})

test('a restore continues after a restart, and keeps the data that it replaces', async () => {
  await using pair = await Pair.start()
  pair.begin('a', { Cause: 'restore', Source: backup })
  await pair.reach('copied')
  pair.enter('stopping')
  await pair.restart('a')
  await pair.reach('copied')
  assert.equal(pair.read('a', '_data'), 'first')
  pair.enter('installing')
  await pair.reach('installed')
  await pair.restart('a')
  await pair.reach('installed')
  pair.complete()
  await pair.expectEntries('a', ['_data', 'meshd.json', 'old'])
  assert.deepEqual([pair.read('a', '_data'), pair.read('a', 'old')], ['restored', 'first'])
  assert.equal(pair.fills, 1)
})

test('a restore copies a folder that was set aside exactly, on its node or to another, and leaves it', async () => {
  for (const to of ['a', 'b']) {
    await using pair = await Pair.start()
    const Folder = 'kept-2020-01-01T000000.000Z'
    const path = join(pair.paths('a').directory, Folder)
    const Source = { Kind: 'copy', Node: idOf('a'), Name: 'data', Folder } as const
    for (const other of [Folder, '../data/_data']) {
      pair.begin(to, { Cause: 'restore', Source: { ...Source, Folder: other } })
      assert.match(await pair.reach('failed'), /is no longer there|is not the name of a copy/)
      pair.abort()
    }
    mkdirSync(path)
    buildTree(path)
    const expected = describeTree(path)
    pair.begin(to, { Cause: 'restore', Source })
    await pair.reach('copied')
    pair.enter('installing')
    await pair.reach('installed')
    pair.complete()
    assert.deepEqual([describeTree(pair.paths(to).data), describeTree(path)], [expected, expected])
    await waitFor('the replaced data is set aside', () => pair.entries('a').includes('old'))
    assert.equal(pair.read('a', 'old'), 'first')
  }
})

test('an empty start undoes itself beside a reader, and otherwise keeps the data for good', async () => {
  await using pair = await Pair.start()
  const start = async (lateUsers: VolumeUser[] = []): Promise<void> => {
    pair.begin('a', { Cause: 'restore', Source: { Kind: 'empty' } })
    await pair.reach('copied')
    pair.users['a'] = lateUsers
    pair.enter('installing')
  }
  await start([{ name: 'reader', isWriter: false } as VolumeUser])
  assert.match(await pair.reach('failed'), /container reader/)
  pair.abort()
  await pair.expectEntries('a', ['_data', 'meshd.json'])
  pair.users['a'] = []
  await start()
  await pair.reach('installed')
  pair.complete()
  assert.deepEqual([readdirSync(pair.paths('a').data), pair.read('a', 'kept')], [[], 'first'])
})

test('an empty volume that has moved with another leaves a copy, which outlasts the lack of a home', async () => {
  await using pair = await Pair.start()
  rmSync(join(pair.paths('a').data, 'file'))
  pair.begin('b')
  await pair.reach('copied')
  pair.enter('stopping')
  await pair.reach('installed')
  const moved = completeTransfer(pair.cluster.catalog, pair.volume.body, pair.transfer, '')
  const body = toJson({ ...moved, Name: 'partner' })
  pair.cluster.apply([{ kind: 'create', object: { kind: 'volume', id: 'w', claims: [], body } }])
  pair.complete()
  await pair.expectEntries('a', ['_data', 'old'])
  pair.write({ ...pair.volume.body, Home: null, Setup: 'empty' })
  const clock = { ...systemClock, nowMs: () => Date.now() + 8 * 86_400_000 }
  await sweepVolume({ ...pair.context('a'), clock }, 'data', pair.paths('a'), signal)
  assert.deepEqual(pair.entries('a'), ['_data', 'old'])
})

/** Fails the volume over to b. */
async function failOver(pair: Pair, more: Partial<Transfer> = {}): Promise<void> {
  pair.begin('b', { Cause: 'failover', Source: backup, ...more })
  await pair.reach('copied')
  pair.enter('installing')
  await pair.reach('installed')
}

test("a failover fills the folder of a spec or of the node's own volume, and no other", async () => {
  for (const namedBy of ['catalog', 'spec', 'engine']) {
    await using pair = await Pair.start()
    const Device = join(pair.roots['b'] ?? '', 'folder')
    mkdirSync(Device)
    pair.write({ ...pair.volume.body, Device })
    if (namedBy === 'engine') pair.options['b'] = { type: 'none', o: 'bind', device: Device }
    await failOver(pair, namedBy === 'spec' ? { Device } : {})
    const found = [readdirSync(Device), readdirSync(pair.paths('b').data)]
    assert.deepEqual(found, namedBy === 'catalog' ? [[], ['file']] : [['file'], []], namedBy)
  }
})

const replaceByLink = (folder: string): void => {
  renameSync(folder, `${folder}.outside`)
  symlinkSync(`${folder}.outside`, folder)
}

test('a link in place of the arriving copy does not become the volume', async () => {
  await using pair = await Pair.start()
  pair.fill = replaceByLink
  pair.begin('a', { Cause: 'restore', Source: backup })
  assert.match(await pair.reach('failed'), /is not a folder/)
  pair.abort()
  pair.onRequest = (step) => {
    if (step === 'stop') replaceByLink(pair.paths('b').incoming)
  }
  pair.begin('b')
  await pair.reach('copied')
  pair.enter('stopping')
  assert.match(await pair.reach('failed'), /is not a folder/)
  assert.deepEqual([pair.read('a', '_data'), readdirSync(pair.paths('b').data)], ['first', []])
})

test("an operator's links in place of _data do not hinder a move", async () => {
  await using pair = await Pair.start()
  mkdirSync(pair.paths('b').data, { recursive: true })
  for (const node of ['a', 'b']) {
    const disk = join(pair.roots[node] ?? '', 'disk')
    renameSync(pair.paths(node).data, disk)
    symlinkSync(disk, pair.paths(node).data)
  }
  pair.begin('b')
  await pair.reach('copied')
  pair.enter('stopping')
  await pair.reach('installed')
  pair.complete()
  await pair.expectEntries('a', ['_data', 'old'])
  await pair.expectEntries('b', ['_data', 'meshd.json'])
  assert.deepEqual([pair.read('b', '_data'), pair.read('a', 'old')], ['first', 'first'])
  assert.deepEqual(readdirSync(pair.paths('a').data), [])
  for (const node of ['a', 'b']) assert.ok(lstatSync(pair.paths(node).data).isSymbolicLink())
})

/** Runs a restore on the home up to the point at which the data is replaced. */
async function beginInstall(pair: Pair, meanwhile = (): void => {}): Promise<void> {
  pair.begin('a', { Cause: 'restore', Source: backup })
  await pair.reach('copied')
  meanwhile()
  pair.enter('installing')
}

for (const kind of ['folder', 'mount point']) {
  test(`a restore into a ${kind} is undone if the leader has given up, and otherwise keeps the former data`, async () => {
    await using pair = await Pair.start()
    if (kind === 'mount point') pair.mountDisk('a')
    const { data } = pair.paths('a')
    buildTree(data)
    const tree = describeTree(data)
    const identity = await identifyFolder(data)
    await beginInstall(pair)
    await pair.reach('installed')
    assert.equal(await pair.fault(), 'incomplete')
    pair.abort()
    await pair.expectEntries('a', ['_data', 'meshd.json'])
    await waitFor('tasks may start', async () => (await pair.fault()) === undefined)
    assert.deepEqual([describeTree(data), await identifyFolder(data)], [tree, identity])

    await beginInstall(pair)
    await pair.reach('installed')
    pair.complete()
    await pair.expectEntries('a', ['_data', 'meshd.json', 'old'])
    assert.deepEqual([readdirSync(data), await pair.fault()], [['file'], undefined])
    assert.deepEqual([pair.read('a', '_data'), pair.read('a', 'old')], ['restored', 'first'])
  })
}

test('a restore that does not fit its disk fails before the stop, or undoes itself', async () => {
  await using pair = await Pair.start()
  pair.mountDisk('a')
  const small = pair.fill
  pair.fill = (folder) => writeFileSync(join(folder, 'large'), randomBytes(5 << 20))
  pair.begin('a', { Cause: 'restore', Source: backup })
  assert.match(await pair.reach('failed'), /too little space/)
  pair.abort()
  const large = pair.fill
  pair.fill = small
  await beginInstall(pair, () => void large(pair.paths('a').incoming))
  assert.match(await pair.reach('failed'), /No space left/)
  assert.deepEqual(readdirSync(pair.paths('a').data), ['file'])
  assert.deepEqual([pair.read('a', '_data'), await pair.fault()], ['first', undefined])
})

test('a restore whose undo fails too says where the former data is', async () => {
  await using pair = await Pair.start()
  pair.mountDisk('a')
  const { data } = pair.paths('a')
  // A file that is open keeps its room after its removal.
  writeFileSync(join(data, 'large'), randomBytes(3 << 20))
  await using _ = await open(join(data, 'large'))
  pair.fill = (folder) => writeFileSync(join(folder, 'large'), randomBytes(2 << 20))
  await beginInstall(pair)
  assert.match(
    await pair.reach('failed'),
    /^no task starts until the former data is back from .*old-/,
  )
  assert.deepEqual([pair.record?.remedy?.code, await pair.fault()], ['awaitUndo', 'incomplete'])
})

test('an undo waits for the disk that the restore has changed, and touches no other', async () => {
  await using pair = await Pair.start()
  const { data } = pair.paths('a')
  replaceByLink(data)
  await beginInstall(pair)
  await pair.reach('installed')
  renameSync(`${data}.outside`, `${data}.away`)
  mkdirSync(`${data}.outside`)
  writeFileSync(join(data, 'file'), 'foreign')
  pair.abort()
  assert.equal(await sweepVolume(pair.context('a'), 'data', pair.paths('a'), signal), false)
  assert.deepEqual([pair.read('a', '_data'), await pair.fault()], ['foreign', 'incomplete'])
  rmSync(`${data}.outside`, { recursive: true })
  renameSync(`${data}.away`, `${data}.outside`)
  await pair.restart('a')
  await waitFor('tasks may start', async () => (await pair.fault()) === undefined)
  assert.equal(pair.read('a', '_data'), 'first')
})

test('an empty folder in place of the data is not moved', async () => {
  await using pair = await Pair.start()
  await writeMarker(pair.paths('a'), { id: 'v', epoch: 1 }, { folder: 'of another disk' })
  rmSync(join(pair.paths('a').data, 'file'))
  pair.begin('b')
  assert.match(await pair.reach('failed'), /the data of volume data is missing/)
})

test('a transfer without progress fails', async () => {
  await using pair = await Pair.start()
  pair.begin('b')
  await pair.reach('copied')
  pair.elapsedMs = 31 * 60_000
  assert.match(await pair.reach('failed'), /no progress for 31 minutes/)
})
