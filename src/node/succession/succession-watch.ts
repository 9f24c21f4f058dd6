// Asks other nodes whether this node's cluster has a successor, and answers that question.
import type { Disk } from '#mesh/base/disk.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import { Poller } from '#mesh/base/poller.ts'
import type { MemberAddress } from '#mesh/catalog/policy.ts'
import { supersedes } from '#mesh/identity/succession.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import type { NodeState } from '#mesh/node/node-state.ts'
import type {
  Succession,
  SuccessionReply,
  SuccessionRequest,
} from '#mesh/wire/succession-message.ts'
import { clusterOf } from '#model/cluster/cluster.ts'
import { isPresent, presenceOf, type ClusterView } from '#model/observed.ts'
import {
  loadFormerMembership,
  loadSuccession,
  saveFormerMembership,
  saveSuccession,
  type FormerMembership,
} from './succession-files.ts'

/** What every question needs. */
export interface SuccessionDeps extends DriverDeps {
  readonly disk: Disk
  /** Asks the node at a control address; see `askForSuccession`. */
  readonly ask: (address: string, request: SuccessionRequest) => Promise<SuccessionReply | null>
}

/** What the watch needs of a running node. */
export interface SuccessionWatchDeps extends SuccessionDeps {
  readonly node: Pick<MeshNode, 'self' | 'role' | 'identity' | 'members'>
  readonly view: () => ClusterView
  readonly watchView: (listener: () => void) => () => void
}

const periodMs = 2000
/** Most nodes that one round asks. They take turns, so that many absent nodes cause no load. */
const maxAskedInRound = 4
/** Most nodes that a manager asks before it starts. It asks the others once it runs. */
const maxAskedAtStart = 16

/** Lists the other members that can be dialled. */
const peersOf = (members: readonly MemberAddress[], self: NodeId): MemberAddress[] =>
  members.filter(({ node, isOutboundOnly }) => node !== self && isOutboundOnly !== true)

/**
 * Returns the statement that keeps a member from starting, or null. It is the saved one, or one that a
 * manager gets now.
 *
 * @param isForced - The operator has given `--force-new-cluster`, with which a manager overrules it for good.
 */
export async function findSuccessor(
  { identity, knownPeers }: NodeState,
  isForced: boolean,
  { disk, ask, log }: SuccessionDeps,
): Promise<Succession | null> {
  const { clusterId, nodeId, role } = identity
  const saved = await loadSuccession(disk)
  const isBinding = (it: Succession | undefined): it is Succession =>
    it !== undefined &&
    supersedes(it, identity) &&
    !(saved?.isOverruled && saved.succession.clusterId === it.clusterId)

  let found = [saved?.succession].find(isBinding)
  if (found === undefined && role === 'manager') {
    const peers = peersOf(knownPeers.members, nodeId).slice(0, maxAskedAtStart)
    const replies = await Promise.all(peers.map((it) => ask(it.controlAddress, { clusterId })))
    found = replies.map(statementIn).find(isBinding)
  }
  if (found === undefined) return null

  const isOverruled = isForced && role === 'manager'
  await remember({ disk, log }, found, isOverruled)
  return isOverruled ? null : found
}

const statementIn = (reply: SuccessionReply | null): Succession | undefined =>
  reply?.kind === 'foreign' ? reply.succession : undefined

/** Saves a statement. A full disk must not keep the tasks running, so a failure is only logged. */
const remember = (
  { disk, log }: Pick<SuccessionDeps, 'disk' | 'log'>,
  succession: Succession,
  isOverruled: boolean,
): Promise<void> =>
  saveSuccession(disk, { succession, isOverruled }).catch((err: unknown) =>
    log.warn({ err }, 'cannot save the statement of the successor'),
  )

/** Asks the absent members of a running node, and answers the nodes of its former cluster. */
export class SuccessionWatch implements Disposable {
  readonly formerMembership: FormerMembership | null
  /** The statement because of which this node is stopping its tasks, if there is one. */
  statement: Succession | null = null
  readonly #deps: SuccessionWatchDeps
  readonly #found = Promise.withResolvers<Succession>()
  readonly #scope = new DisposableStack()
  /** The id of the successor that an operator has overruled. */
  readonly #overruled: string | undefined
  #turn = 0

  private constructor(
    deps: SuccessionWatchDeps,
    former: FormerMembership | null,
    overruled: string | undefined,
  ) {
    this.#deps = deps
    this.formerMembership = former
    this.#overruled = overruled
    const poller = new Poller(deps.clock, { periodMs, check: () => this.#askAbsent() })
    this.#scope.defer(() => poller.stop())
    this.#scope.defer(deps.watchView(() => poller.wake()))
  }

  static async start(deps: SuccessionWatchDeps): Promise<SuccessionWatch> {
    const saved = await loadSuccession(deps.disk)
    const overruled = saved?.isOverruled ? saved.succession.clusterId : undefined
    return new SuccessionWatch(deps, await loadFormerMembership(deps.disk), overruled)
  }

  /** Resolves when a former member has proven that another cluster has taken over. */
  get superseded(): Promise<Succession> {
    return this.#found.promise
  }

  /** Replies to another node. Only a former member of that node's cluster hands out the statement. */
  answer({ clusterId }: SuccessionRequest): SuccessionReply {
    const { node, view } = this.#deps
    if (clusterId === node.identity.clusterId) return { kind: 'member' }
    const succession = clusterOf(view().catalog)?.body.Succession
    const wasMember = this.formerMembership?.clusterId === clusterId
    return wasMember && succession?.formerClusterId === clusterId
      ? { kind: 'foreign', succession }
      : { kind: 'foreign' }
  }

  /** Asks an absent member whether a node of another cluster answers at its address. */
  async isForeign(id: NodeId): Promise<boolean> {
    const { node, ask } = this.#deps
    const member = peersOf(node.members, node.self).find((it) => it.node === id)
    if (member === undefined || this.#isPresent(member)) return false
    const reply = await ask(member.controlAddress, { clusterId: node.identity.clusterId })
    return reply?.kind === 'foreign'
  }

  /**
   * Saves the membership that this node is about to give up, unless another manager answers. A machine that
   * has left a working cluster is a spare one.
   */
  async noteLeave(): Promise<void> {
    const { node, disk, log } = this.#deps
    if (this.#seesOtherManager()) return
    const membership = { clusterId: node.identity.clusterId, nodeId: node.self }
    await saveFormerMembership(disk, membership).catch((err: unknown) =>
      log.warn({ err }, 'cannot save the former membership'),
    )
  }

  [Symbol.dispose](): void {
    this.#scope.dispose()
  }

  #isPresent({ node }: MemberAddress): boolean {
    return isPresent(presenceOf(this.#deps.view().observed, node))
  }

  #seesOtherManager(): boolean {
    const { members, self } = this.#deps.node
    return members.some((it) => it.node !== self && it.role === 'manager' && this.#isPresent(it))
  }

  /** Asks the absent members whose turn it is. Returns whether there are any. */
  #askAbsent(): boolean {
    const { members, self, role } = this.#deps.node
    if (role === 'worker' && this.#seesOtherManager()) return false
    // After a suspension, SWIM's timeouts are longer, so the data path shows an absence much sooner.
    const { dataPath } = this.#deps.view().observed
    const absent = peersOf(members, self).filter(
      (it) => !this.#isPresent(it) || dataPath.get(it.node) === false,
    )

    const first = this.#turn < absent.length ? this.#turn : 0
    this.#turn = first + maxAskedInRound
    for (const member of absent.slice(first, this.#turn)) void this.#ask(member)
    return absent.length > 0
  }

  async #ask(member: MemberAddress): Promise<void> {
    const { identity } = this.#deps.node
    const reply = await this.#deps.ask(member.controlAddress, { clusterId: identity.clusterId })
    const statement = statementIn(reply)
    if (this.#scope.disposed || statement === undefined) return
    if (statement.clusterId === this.#overruled || !supersedes(statement, identity)) return
    this.#scope.dispose()
    this.statement = statement
    await remember(this.#deps, statement, false)
    this.#found.resolve(statement)
  }
}
