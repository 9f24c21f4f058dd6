// A fake cluster with the real orchestrator, whose three managers run the real notifier.
import assert from 'node:assert/strict'
import { silentLog } from '#mesh/base/log.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import type { ApplyResult, Change } from '#mesh/catalog/types.ts'
import type { NotifyEvent } from '#manager/alerts/message.ts'
import { startNotifier, type NotifierDeps } from '#manager/notify/notifier.ts'
import { toJson } from '#model/catalog-object.ts'
import { reportReceivers } from '#model/notify/report.ts'
import { selfSigned } from '#test/support/acme/key-pairs.ts'
import { FakeClock, settleMicrotasks } from '#test/support/fakes/fake-clock.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'
import { Catalog } from '#mesh/catalog/catalog.ts'
import { viewOfCatalog } from '#test/support/api-writes.ts'

const clusterId = idOf('cluster')
const newCertificate = selfSigned([], new FakeClock().nowMs()).cert
const managers = ['n1', 'n2', 'n3']

interface SentMessage {
  readonly receiver: string
  readonly sender: string
  readonly events: readonly NotifyEvent[]
}

/** It starts with the receiver `hook`, and with n1 as the leader. */
export class NotifiedCluster extends FakeCluster {
  /** All attempts, whatever their result. */
  readonly messages: SentMessage[] = []
  /** By the name of the manager. The default is a new one. */
  readonly certificates = new Map<string, string>()
  isLeaderStalled = false
  /** Proposals fail, although the leader stays. */
  rejectsWrites = false
  hasOrchestrator = true
  hasAgents = true
  /** False while the daemons have not read their logs. */
  hasCatalog = true
  /** The result of each attempt. */
  respond: (receiver: string) => Promise<string | null> | string | null = () => null
  readonly #clock = new FakeClock(settleMicrotasks)
  readonly #ids = new SeededRandom(3)
  readonly #daemons = new Map<string, Disposable>()
  readonly #files = new Map<string, Uint8Array>()
  readonly #leaderListeners = new Set<() => void>()
  #leader: string | null = 'n1'
  #taken = 0

  constructor() {
    super()
    for (const name of managers) this.addNode(name, { role: 'manager' })
    for (const name of managers) this.startDaemon(name)
    this.addReceiver('hook')
  }

  get receivers() {
    return reportReceivers(this.catalog, clusterId)
  }

  get leader(): string | null {
    return this.#leader
  }

  set leader(name: string | null) {
    this.#leader = name
    for (const listener of this.#leaderListeners) listener()
  }

  put(kind: string, id: string, body: object): void {
    const object = { kind, id, claims: [], body: toJson(body) }
    const isNew = this.catalog.get(kind, id) === undefined
    this.apply([isNew ? { kind: 'create', object } : { kind: 'update', object, ifVersion: null }])
  }

  addReceiver(Name: string, ClusterID: string = clusterId): void {
    this.put('receiver', Name, { ID: Name, Name, Format: 'json', Url: '', Address: '', ClusterID })
  }

  stopDaemon(name: string): void {
    this.#daemons.get(name)?.[Symbol.dispose]()
    this.setMember(name, 'dead')
  }

  startDaemon(name: string): void {
    this.setMember(name, 'alive')
    const notifier = startNotifier({
      node: this.#nodeOf(name),
      certificatePem: () => this.certificates.get(name) ?? newCertificate,
      view: () => (this.hasCatalog ? this.view : viewOfCatalog(Catalog.empty)),
      explanations: () => this.lastPass?.explanations ?? new Map(),
      disk: {
        read: async () => this.#files.get(name) ?? null,
        replace: async (_path, data) => void this.#files.set(name, data),
      },
      clock: this.#clock,
      random: this.#ids,
      log: { ...silentLog, error: ({ err }) => assert.ifError(err) },
      send: async ({ Name: receiver }, { sender, events }) => {
        this.messages.push({ receiver, sender, events })
        return this.respond(receiver)
      },
    })
    this.#daemons.set(name, notifier)
  }

  /** Lets time pass. The leader and the agents act once in each step. */
  async run(seconds: number, stepSeconds = 2): Promise<void> {
    for (let passed = 0; passed < seconds; passed += stepSeconds) {
      if (this.leader !== null && this.hasOrchestrator) this.converge()
      for (let second = 0; second < stepSeconds; second += 2) {
        this.advance(2000)
        await this.#clock.run(2000)
      }
    }
  }

  override runAgents(): boolean {
    return this.hasAgents && super.runAgents()
  }

  /** Moves the clock at once, as if the daemons were suspended, and then lets them act. */
  async jump(seconds: number): Promise<void> {
    this.advance(seconds * 1000)
    this.#clock.advance(seconds * 1000)
    await this.run(2)
  }

  /** Returns the titles of each message since the last call. */
  take(): string[][] {
    const taken = this.messages.slice(this.#taken)
    this.#taken = this.messages.length
    return taken.map(({ events }) => events.map(({ title }) => title))
  }

  #nodeOf(name: string): NotifierDeps['node'] {
    const requireLeader = async (): Promise<void> => {
      if (this.leader === null || this.isLeaderStalled) {
        throw new MeshError({ code: 'raft/no-leader' })
      }
    }
    const leader = () => ({
      leader: this.leader === null ? null : idOf(this.leader),
      isSelf: this.leader === name,
      term: 1,
    })
    return {
      self: idOf(name),
      clusterId,
      role: 'manager',
      leader,
      watchLeader: (listener) => {
        const notify = (): void => listener(leader())
        this.#leaderListeners.add(notify)
        notify()
        return () => void this.#leaderListeners.delete(notify)
      },
      watchCatalog: () => () => {},
      stallError: () =>
        this.isLeaderStalled && this.leader === name
          ? new MeshError({ code: 'storage/full' })
          : null,
      barrier: requireLeader,
      propose: async (changes: readonly Change[]): Promise<ApplyResult> => {
        await requireLeader()
        if (this.rejectsWrites) throw new MeshError({ code: 'raft/overloaded' })
        this.apply(changes)
        return { kind: 'applied', index: this.catalog.index }
      },
    }
  }
}
