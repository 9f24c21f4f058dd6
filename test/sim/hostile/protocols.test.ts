// The protocols between nodes. Every versioned name in the source must have a row here.
import assert from 'node:assert/strict'
import { existsSync, globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import type { NodeId } from '#mesh/base/ids.ts'
import { silentLog } from '#mesh/base/log.ts'
import { raftIdOf } from '#mesh/node/consensus/raft-incarnation.ts'
import { ManagerProbe, type ProbeResult } from '#mesh/node/manager-probe.ts'
import { CatalogFeed } from '#mesh/node/replica/catalog-feed.ts'
import type { Member } from '#mesh/membership/types.ts'
import type { Message } from '#mesh/raft/types.ts'
import type { Transport } from '#mesh/transport/transport.ts'
import {
  checkRequestCodec,
  checkResponseCodec,
  probeResponseCodec,
} from '#mesh/wire/manager-messages.ts'
import { encodeRaftMessage, splitRaftMessage } from '#mesh/wire/raft-message.ts'
import { encodeTransaction } from '#mesh/wire/transaction.ts'
import {
  ConsensusCluster,
  createNode,
  createService,
  idOf,
  testPolicy,
} from '#test/mesh/node/consensus/consensus-cluster.ts'

/** What an attack sends with, and where it puts whatever it receives. */
interface Attacker {
  readonly transport: Transport
  readonly protocol: string
  readonly to: NodeId
  readonly receive: (frame: Uint8Array) => void
}

const managers = ['ann', 'bob']
const worker = idOf('wes')

const request = ({ transport, protocol, to, receive }: Attacker, frame: Uint8Array): void =>
  void transport.request(to, protocol, frame, 1000).then(receive, () => {})

const follow = ({ transport, protocol, to, receive }: Attacker): void =>
  void transport.openStream(to, protocol).then(
    (stream) => stream.onFrame(receive),
    () => {},
  )

function sendRaft({ transport, protocol, to }: Attacker): void {
  const zero = { logTerm: 0, index: 0, commit: 0, vote: 0, rejectHint: 0, reject: false }
  const rest = { ...zero, entries: [], snapshot: null, context: new Uint8Array(), term: 99 }
  for (const from of [worker, ...managers.map(idOf)]) {
    for (const kind of ['append', 'heartbeat', 'vote', 'timeout-now'] as const) {
      const message: Message = { ...rest, kind, from: raftIdOf(from), to: raftIdOf(to) }
      for (const part of splitRaftMessage(encodeRaftMessage(message), 1)) {
        transport.send(to, protocol, part)
      }
    }
  }
}

const gossip = 'test/sim/hostile/hostile-worker.ts'
const certificates = 'test/e2e/authorization.test.ts'
const tunnel = 'test/src/ingress/tunnel/hostile-peer.test.ts'

/** A path is the file in which a hostile peer speaks that protocol. */
const protocols: Readonly<Record<string, ((attacker: Attacker) => void) | string>> = {
  '/mesh/barrier/1': (attacker) => request(attacker, new Uint8Array()),
  '/mesh/feed/1': follow,
  '/mesh/full-feed/1': follow,
  '/mesh/introduce/1': (attacker) => {
    const response = checkResponseCodec.encode({ isManager: false, index: 2 ** 52 })
    attacker.transport.onRequest(attacker.protocol, async () => response)
    request(attacker, checkRequestCodec.encode({ node: worker }))
  },
  '/mesh/propose/1': (attacker) =>
    request(
      attacker,
      encodeTransaction({ request: 'forged', atMs: 1, changes: [createService('forged')] }),
    ),
  '/mesh/raft/2': sendRaft,
  '/mesh/roll-call/1': ({ transport, protocol }) =>
    transport.onRequest(protocol, async () =>
      probeResponseCodec.encode({ nowMs: 1e15, isFollowing: false }),
    ),
  '/mesh/members/2': gossip,
  '/mesh/record-sums/1': gossip,
  '/mesh/records/2': gossip,
  '/mesh/swim/2': gossip,
  'mesh/records/2': gossip,
  'mesh-api/1': 'test/sim/hostile/api.test.ts',
  'mesh-task/1': 'test/sim/hostile/api.test.ts',
  '/mesh-tls/1': certificates,
  'mesh-join/2': certificates,
  'mesh-renew/1': certificates,
  'mesh-succession/1': 'test/src/node/succession/succession-watch.test.ts',
  'mesh-bulk/1': tunnel,
  'mesh-tunnel/3': tunnel,
  'mesh-packet/1': 'test/src/ingress/overlay/forwarder.test.ts',
}

test('every protocol of the source has a hostile peer', () => {
  const root = join(import.meta.dirname, '../../..')
  const names = globSync('{mesh,src}/**/*.ts', { cwd: root }).flatMap(
    (path) =>
      readFileSync(join(root, path), 'utf8').match(/(?<=')\/?mesh[/-][a-z/-]+\/\d+(?=')/g) ?? [],
  )
  assert.deepEqual(new Set(names), new Set(Object.keys(protocols)))
  for (const row of Object.values(protocols)) {
    assert.ok(typeof row !== 'string' || existsSync(join(root, row)), String(row))
  }
})

test('a worker changes neither the leader nor the catalog, and reads only its projection', async () => {
  const cluster = await ConsensusCluster.bootstrap(managers, { reachable: ['wes'] })
  const { clock } = cluster
  const secret = { kind: 'secret', id: 'secret', claims: [], body: { data: 'canary' } }
  await cluster.write('ann', createNode('wes', 'worker'), createService('public'), {
    kind: 'create',
    object: secret,
  })
  const members = [...managers, 'wes'].map((name) => ({ id: idOf(name), state: 'alive' }) as Member)
  const probed: ProbeResult[] = []
  for (const {
    name,
    consensus,
    host: { transport },
  } of cluster.managers.values()) {
    Object.assign(transport, { isManager: (node: NodeId) => node !== worker })
    const feed = new CatalogFeed({
      transport,
      policy: testPolicy,
      clock,
      log: silentLog,
      catalog: () => consensus.catalog(),
      watchCatalog: (listener) => consensus.watchCatalog(listener),
      isCurrent: () => true,
      barrier: async () => consensus.leader(),
    })
    clock.after(30_000, () => feed.stop())
    const membership = {
      watch: (listener: (all: Member[]) => void) => {
        listener(members)
        return () => {}
      },
    }
    new ManagerProbe({
      self: idOf(name),
      transport,
      membership,
      clock,
      isManager: () => true,
      isConnected: () => true,
    }).watch((results) => probed.push(...results))
  }
  const describe = () =>
    managers.map((name) => [
      cluster.consensus(name).leader(),
      cluster.consensus(name).catalog().all(),
    ])
  await clock.run(1000)
  const expected = describe()
  const { transport } = cluster.host('wes')
  const received = new Map<string, string>()
  for (let second = 0; second < 25; second++) {
    for (const [protocol, attack] of Object.entries(protocols)) {
      const receive = (frame: Uint8Array) =>
        received.set(protocol, `${received.get(protocol) ?? ''}${Buffer.from(frame).toString()}`)
      if (typeof attack === 'string' || second > 2) continue
      for (const name of managers) attack({ transport, protocol, to: idOf(name), receive })
    }
    await clock.run(1000)
    assert.deepEqual(describe(), expected)
  }
  assert.match(received.get('/mesh/feed/1') ?? '', /public/)
  assert.doesNotMatch([...received.values()].join(), /canary/)
  assert.ok(!received.has('/mesh/barrier/1'))
  assert.deepEqual(new Set(probed.map(({ node }) => node)), new Set([worker]))
  await cluster.stop()
})
