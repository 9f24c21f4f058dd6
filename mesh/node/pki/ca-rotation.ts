import type { NodeId } from '../../base/ids.ts'
import { Poller } from '../../base/poller.ts'
import type { RotationMark, TrustBundle } from '../../catalog/policy.ts'
import type { ApplyResult, Change } from '../../catalog/types.ts'
import type { DiscoveryRecord } from '../../discovery/types.ts'
import { generateJoinSecret } from '../../identity/join-token.ts'
import { isIssuedWith } from '../../identity/node-identity.ts'
import type { Member } from '../../membership/types.ts'
import { parseRotationMark, rotationMarkKey } from '../../wire/renewal-message.ts'
import type { DiscoveryDriver } from '../gossip/discovery-driver.ts'
import type { MembershipDriver } from '../gossip/membership-driver.ts'
import type { MeshNodeDeps } from '../mesh-node-options.ts'
import type { RoleManager } from '../role-manager.ts'

const checkMs = 500

export interface CaRotationDriverDeps extends Pick<MeshNodeDeps, 'policy' | 'clock' | 'log'> {
  readonly roles: RoleManager
  readonly discovery: DiscoveryDriver
  readonly membership: MembershipDriver
  readonly propose: (changes: readonly Change[]) => Promise<ApplyResult>
}

/**
 * This node's part in a CA rotation. It trusts the roots that the catalog lists, and gossips which
 * step it has completed. On the leader, it also proposes the next step when that is due.
 */
export class CaRotationDriver {
  readonly #deps: CaRotationDriverDeps
  readonly #checks: Poller
  readonly #cancels: readonly (() => void)[]
  readonly #marks = new Map<NodeId, RotationMark>()
  readonly #up = new Set<NodeId>()
  /** The last published mark, as JSON. */
  #publishedMark = 'null'
  #isSavingRoots = false
  #isProposing = false

  constructor(deps: CaRotationDriverDeps) {
    this.#deps = deps
    this.#checks = new Poller(deps.clock, { periodMs: checkMs, check: () => this.#check() })
    deps.roles.onIdentity(() => this.#checks.wake())
    this.#cancels = [
      () => this.#checks.stop(),
      deps.roles.source.watchCatalog(() => this.#checks.wake()),
      deps.discovery.watch((records) => this.#onRecords(records)),
      deps.membership.watch((members) => this.#onMembers(members)),
    ]
  }

  stop(): void {
    for (const cancel of this.#cancels) cancel()
  }

  /**
   * Does this node's part in the current step of a rotation. Returns whether to keep polling: false
   * if only a change of the catalog or of the identity can bring more work.
   */
  #check(): boolean {
    const { roles, policy } = this.#deps
    const trust = policy.trustBundle(roles.source.catalog())
    // A catalog that was only loaded from disk may list outdated roots.
    if (trust === null || !roles.isConnected) return true
    this.#updateRoots(trust)
    this.#publishProgress(trust)
    this.#advance(trust)
    return trust.rotation !== null || this.#isSavingRoots
  }

  #updateRoots({ trustedPem, signerPem, rotation }: TrustBundle): void {
    const { roles, log } = this.#deps
    const { identity } = roles
    if (this.#isSavingRoots || trustedPem.join('') === identity.caCertificatesPem.join('')) return
    // Either the certificate or the catalog is outdated. The next renewal resolves that.
    if (rotation === null && !isIssuedWith(identity, signerPem)) return
    this.#isSavingRoots = true
    roles
      .trustRoots(trustedPem)
      .then(() => log.info({ roots: trustedPem.length }, 'trusted root CAs changed'))
      .catch((error: unknown) => log.warn({ err: error }, 'saving the trusted root CAs failed'))
      .finally(() => {
        this.#isSavingRoots = false
      })
  }

  /**
   * Gossips the rotation step that this node has completed. A step is complete only after the new
   * roots or the new certificate are on disk.
   */
  #publishProgress({ trustedPem, signerPem, rotation }: TrustBundle): void {
    const { roles, discovery } = this.#deps
    const { identity } = roles
    const isDone =
      trustedPem.every((pem) => identity.caCertificatesPem.includes(pem)) &&
      (rotation?.step !== 'issue' || isIssuedWith(identity, signerPem))
    const mark = isDone && rotation !== null ? { id: rotation.id, step: rotation.step } : null
    const text = JSON.stringify(mark)
    if (text === this.#publishedMark) return
    this.#publishedMark = text
    discovery.publish(rotationMarkKey, mark)
  }

  /**
   * On the leader, proposes the next step of the rotation if it is due. The catalog records the
   * progress, so a new leader continues the rotation.
   */
  #advance({ rotation }: TrustBundle): void {
    const { roles, policy, clock, log, propose } = this.#deps
    const { source } = roles
    if (rotation === null || this.#isProposing || !source.leader().isSelf) return
    const changes = policy.nextRotationStep(source.catalog(), {
      nowMs: clock.nowMs(),
      markOf: (node) => this.#marks.get(node) ?? null,
      isDown: (node) => !this.#up.has(node),
      joinSecrets: { manager: generateJoinSecret(), worker: generateJoinSecret() },
    })
    if (changes.length === 0) return
    this.#isProposing = true
    propose(changes)
      .then(() => log.info({ after: rotation.step }, 'CA rotation advanced'))
      .catch((error: unknown) => log.warn({ err: error }, 'advancing the CA rotation failed'))
      .finally(() => {
        this.#isProposing = false
      })
  }

  #onRecords(records: readonly DiscoveryRecord[]): void {
    for (const { node, key, value } of records) {
      if (key !== rotationMarkKey) continue
      const mark = parseRotationMark(value)
      if (mark === null) this.#marks.delete(node)
      else this.#marks.set(node, mark)
    }
  }

  #onMembers(members: readonly Member[]): void {
    for (const { id, state } of members) {
      if (state === 'dead' || state === 'left') this.#up.delete(id)
      else this.#up.add(id)
    }
  }
}
