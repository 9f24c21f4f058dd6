import type { NodeId } from '#mesh/base/ids.ts'
import type { Contender } from '#model/addresses/election.ts'
import type { SegmentLink } from './placement.ts'
import { SegmentProbe, type SegmentProbeDeps } from './segment-probe.ts'

/** A running holder announces its address at least twice in this time. */
const announcementLifetimeMs = 11_000

/** What this node has observed on the segment of one address. It overrules what the other nodes gossip. */
export class SegmentView {
  /** The nodes whose claims got no response in the last round. */
  readonly silent = new Set<NodeId>()
  /** See `isStranded` of the election. */
  isStranded = false
  readonly #deps: SegmentProbeDeps
  /** The claims of the other nodes. */
  #claims: readonly Contender[] = []
  /** A switch may drop the probes, so announcements confirm a claim until it has once responded to a probe. */
  readonly #announcedAtMs = new Map<NodeId, number>()
  #router: SegmentProbe | null = null
  /** The latest announcement of another machine since this node is stranded. */
  #announcement: { readonly mac: string; readonly atMs: number } | null = null

  constructor(deps: SegmentProbeDeps) {
    this.#deps = deps
  }

  /** See `AddressRecord.isCutOff`. It stays true until the rival has gone, and so decides between the two. */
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

  /** @param claims - Those of the other nodes that count by gossip alone. */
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
