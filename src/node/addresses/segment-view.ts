import type { NodeId } from '#mesh/base/ids.ts'
import type { Contender } from '#model/addresses/election.ts'
import type { SegmentLink } from './placement.ts'
import { SegmentProbe, type SegmentProbeDeps } from './segment-probe.ts'

/**
 * How long an announcement counts as a sign that its sender holds the address. A running holder
 * announces its address at least twice in this time.
 */
const announcementLifetimeMs = 11_000

/** What this node has observed on the segment of one address. It overrules what the other nodes gossip. */
export class SegmentView {
  /** The nodes whose claims got no response in the last round. */
  readonly silent = new Set<NodeId>()
  /**
   * Whether this node reaches no other node and cannot serve alone; see `isStranded` of the
   * election.
   */
  isStranded = false
  readonly #deps: SegmentProbeDeps
  /** The claims of the other nodes. */
  #claims: readonly Contender[] = []
  /**
   * When each claiming node last announced the address, or -Infinity once it has responded to a
   * probe. Until then announcements confirm its claim, because a switch may drop the probes.
   */
  readonly #announcedAtMs = new Map<NodeId, number>()
  #router: SegmentProbe | null = null
  /** The latest announcement of another machine since this node is stranded. */
  #announcement: { readonly mac: string; readonly atMs: number } | null = null

  constructor(deps: SegmentProbeDeps) {
    this.#deps = deps
  }

  /**
   * Whether the router was silent too when a rival holder was; see `AddressRecord.isCutOff`. It
   * stays true until the rival has gone, and so decides between the two holders.
   */
  get isCutOff(): boolean {
    return this.#router?.round?.state === 'done' && this.#router.round.responders.size === 0
  }

  /**
   * While this node is stranded: the MAC address of a machine whose daemon holds the address. A response
   * would not show that, because the kernel of a dead node responds until its lease ends.
   */
  get liveRival(): string | null {
    const { mac = null, atMs } = this.#announcement ?? {}
    return this.#isRecent(atMs) ? mac : null
  }

  /**
   * Takes in the latest election, and forgets the nodes that no longer claim the address.
   *
   * @param claims - The claims of the other nodes that count by gossip alone.
   */
  follow(claims: readonly Contender[], isStranded: boolean): void {
    this.#claims = claims
    for (const known of [this.silent, this.#announcedAtMs]) {
      for (const node of known.keys()) if (!claims.some(({ id }) => id === node)) known.delete(node)
    }
    this.isStranded = isStranded
    if (!isStranded) this.#announcement = null
    if (claims.length === 0) this.forgetRouter()
  }

  /** Notes a frame of another machine that has the address. */
  onResponse(mac: string, isAnnouncement: boolean): void {
    const { clock, onChange } = this.#deps
    const atMs = clock.monotonicMs()
    for (const { id } of this.#claims.filter(({ record }) => record?.macs.includes(mac))) {
      const hasResponded = !isAnnouncement || this.#announcedAtMs.get(id) === -Infinity
      this.#announcedAtMs.set(id, hasResponded ? -Infinity : atMs)
      if (this.silent.delete(id)) onChange()
    }
    if (!isAnnouncement || !this.isStranded) return
    this.#announcement = { mac, atMs }
    onChange()
  }

  /** Notes the end of a round of probes. */
  onRound(responders: ReadonlySet<string>): void {
    if (!responders.has(this.#announcement?.mac ?? '')) this.#announcement = null
    for (const { id, record } of this.#claims) {
      const hasResponded = record?.macs.some((mac) => responders.has(mac)) === true
      if (!hasResponded && !this.#isRecent(this.#announcedAtMs.get(id))) this.silent.add(id)
    }
  }

  /**
   * Probes the router once. Two holders that are silent to each other cannot tell otherwise which has the clients.
   *
   * @throws KernelError if the socket cannot be opened.
   */
  checkRouter(link: SegmentLink, findRouter: () => string | undefined): void {
    const router = this.silent.size > 0 && this.#router === null ? findRouter() : undefined
    if (router !== undefined) {
      this.#router = new SegmentProbe(router, this.#deps)
      this.#router.start(link)
    }
  }

  forgetRouter(): void {
    this.#router?.[Symbol.dispose]()
    this.#router = null
  }

  #isRecent(atMs = -Infinity): boolean {
    return this.#deps.clock.monotonicMs() - atMs < announcementLifetimeMs
  }
}
