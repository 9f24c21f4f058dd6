import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Clock } from '#mesh/base/clock.ts'
import { nodeId, type NodeId, type NodeRole } from '#mesh/base/ids.ts'
import type { Json } from '#mesh/base/json.ts'
import { silentLog } from '#mesh/base/log.ts'
import { CatalogView } from '#mesh/catalog/catalog-view.ts'
import { caDigest, formatJoinToken } from '#mesh/identity/join-token.ts'
import type { LocalMeshNode } from '#mesh/node/local-mesh-node.ts'
import type { MeshNodeDeps, MeshNodeOptions } from '#mesh/node/mesh-node-options.ts'
import { nextRaftId } from '#mesh/node/consensus/raft-incarnation.ts'
import { startMeshNode } from '#mesh/node/start-mesh-node.ts'
import { FsDisk } from '#mesh/storage/fs-disk.ts'
import { ControlListener } from '#mesh/transport/control/control-listener.ts'
import type { Node } from '#model/docker.ts'
import { meshPolicy } from '#model/cluster/mesh-policy.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { systemRandom } from '#platform/runtime/system-random.ts'
import { waitFor } from '#test/support/eventually.ts'

const description = {
  Hostname: 'test',
  Platform: { Architecture: 'x86_64', OS: 'linux' },
  Resources: { NanoCPUs: 1e9, MemoryBytes: 1e9 },
  Engine: { EngineVersion: '0' },
  Runtime: 'process',
}

/** One running node of `RealNodes`. */
export interface RealNode {
  readonly node: LocalMeshNode
  /** The node's catalog, kept up to date. */
  readonly view: CatalogView
  stop(): Promise<void>
}

/** A /24 of loopback derived from the pid, because test files run in parallel. */
const processBlock = `127.${100 + ((process.pid >> 8) % 100)}.${process.pid % 256}`

/** Runs complete mesh nodes in this process, with real loopback sockets and real disks. */
export class RealNodes implements AsyncDisposable {
  static #count = 0
  /** Added to the wall clock of all nodes. */
  offsetMs = 0
  readonly dir: string = mkdtempSync(join(tmpdir(), 'meshd-real-nodes-'))
  readonly #firstHost: number
  readonly #block: string
  readonly #running = new Map<number, RealNode>()
  readonly #clock: Clock = {
    nowMs: () => systemClock.nowMs() + this.offsetMs,
    monotonicMs: () => systemClock.monotonicMs(),
    after: (delayMs, action) => systemClock.after(delayMs, action),
    every: (periodMs, action) => systemClock.every(periodMs, action),
  }

  /** @param block - A fixed prefix such as `127.0.31`. Node 1 then gets `127.0.31.1`. */
  constructor(block: string | null = null) {
    this.#block = block ?? processBlock
    this.#firstHost = block === null ? 10 * RealNodes.#count++ : 0
  }

  hostOf(number: number): string {
    return `${this.#block}.${this.#firstHost + number}`
  }

  get(number: number): RealNode {
    const running = this.#running.get(number)
    assert.ok(running !== undefined, `node ${number} does not run`)
    return running
  }

  async bootstrap(): Promise<RealNode> {
    const first = await this.start(1, null)
    await waitFor('node 1 is the leader', () => first.node.leader().isSelf)
    return first
  }

  /** Joins through the node `via`. */
  join(number: number, role: NodeRole, via = 1): Promise<RealNode> {
    const cluster = meshPolicy.clusterCa(this.get(via).view)
    assert.ok(cluster !== null)
    const digest = caDigest(cluster.caCertificatePem)
    const token = formatJoinToken({ caDigest: digest, secret: cluster.joinSecrets[role] })
    return this.start(number, { token, host: this.hostOf(via), port: 2377, timeoutMs: 10_000 })
  }

  /** With a null `joinVia`, the node resumes from its disk or bootstraps a cluster. */
  async start(number: number, joinVia: MeshNodeOptions['join'] = null): Promise<RealNode> {
    const host = this.hostOf(number)
    const registration = {
      name: `n${number}`,
      gossipAddress: `${host}:7946`,
      controlAddress: `${host}:2377`,
      dataPathAddress: `${host}:4789`,
      availability: 'active',
      description,
    } as const
    const deps: MeshNodeDeps = {
      disk: new FsDisk(join(this.dir, String(number))),
      policy: meshPolicy,
      clock: this.#clock,
      random: systemRandom,
      log: silentLog,
      eventLoopDelayMs: () => 0,
      fatal: (error) => assert.fail(error),
    }
    const { node } = await startMeshNode(
      { registration, listenHost: host, gossipPort: 7946, join: joinVia },
      deps,
    )
    const listener = await ControlListener.open(
      {
        identity: node.identity,
        listen: { host, port: 2377 },
        isMember: (peer) => node.isMember(peer),
        onJoin: (request, remote) => node.handleJoin(request, remote),
        onRenewal: (request) => node.handleRenewal(request),
        onApiConnection: (socket) => socket.destroy(),
      },
      deps,
    )
    node.onIdentity((identity) => listener.useIdentity(identity))
    const view = new CatalogView()
    node.watchCatalog((delta) => view.apply(delta))
    const running: RealNode = {
      node,
      view,
      stop: async () => {
        this.#running.delete(number)
        await listener.close()
        await node.stop()
      },
    }
    this.#running.set(number, running)
    return running
  }

  /** Changes a node's role through the leader, as the API does. */
  async setRole(self: NodeId, role: NodeRole): Promise<void> {
    const findLeader = () => [...this.#running.values()].find(({ node }) => node.leader().isSelf)
    let leader: RealNode | undefined
    await waitFor('there is a leader', () => (leader = findLeader()) !== undefined)
    assert.ok(leader !== undefined)
    const stored = leader.view.get('node', self)
    const body = stored?.body as unknown as Node
    const raftId = role === 'manager' ? nextRaftId(self, body.Mesh.RaftId) : body.Mesh.RaftId
    const changed = {
      ...body,
      Spec: { ...body.Spec, Role: role },
      Mesh: { ...body.Mesh, RaftId: raftId },
    }
    const object = { kind: 'node', id: self, claims: [`raft/${raftId}`] }
    const result = await leader.node.propose([
      {
        kind: 'update',
        object: { ...object, body: changed as unknown as Json },
        ifVersion: null,
      },
    ])
    assert.equal(result.kind, 'applied')
  }

  async removeNode(id: string): Promise<void> {
    const ref = { kind: 'node', id: nodeId(id) }
    const { node } = this.get(1)
    const result = await node.propose([{ kind: 'delete', ref, ifVersion: null }])
    assert.equal(result.kind, 'applied')
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([...this.#running.values()].map((node) => node.stop()))
    rmSync(this.dir, { recursive: true, force: true })
  }
}
