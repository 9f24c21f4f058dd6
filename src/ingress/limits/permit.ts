import { sourceKeyOf } from '#mesh/base/ip-address.ts'
import type { RefusalReason } from '#wire/ingress-series.ts'
import { headCostKib, headOnsets } from './capacity.ts'
import type { Holder, LoadTarget, NodeLoad, UnitKind } from './node-load.ts'
import { countTables } from './shared-counts.ts'

/**
 * The scope of keys that keeps a source's UDP flows apart from its TCP connections. The source of a
 * datagram can be forged, so flows must not count against its connections.
 */
const udpScope = 1

/**
 * What one connection, UDP flow or request holds of the node. Each `take…` method returns null if
 * it has succeeded, and otherwise why not. In both cases `release` must follow. A permit can be used
 * again after that, and does not allocate.
 */
export class Permit implements Holder {
  sourceKey = 0
  prefixKey = 0
  isProxy = false
  isInternal = false
  /** Orders the permits of a thread by their last `begin`. */
  serial = 0
  readonly #load: NodeLoad
  readonly #scope: number
  #address: string | null = null
  #units = 0
  #headKib = 0
  #target: LoadTarget | null = null
  /** Its keys in `countTables.fixed`. Null until a fixed limit applies. */
  #fixedKeys: number[] | null = null

  constructor(load: NodeLoad, protocol: 'tcp' | 'udp' = 'tcp') {
    this.#load = load
    this.#scope = protocol === 'udp' ? udpScope : 0
  }

  get address(): string {
    return this.#address ?? ''
  }

  /** Releases what it holds, and from now on counts for the client at `address`. */
  begin(address: string, isProxy: boolean, isInternal = false): this {
    this.release()
    this.isProxy = isProxy
    this.isInternal = isInternal
    this.serial = this.#load.nextSerial()
    if (address === this.#address) return this
    const { counts } = this.#load
    const source = sourceKeyOf(address)
    const prefixTo = source.lastIndexOf(':')
    this.#address = address
    this.sourceKey = counts.keyOf(source, this.#scope)
    this.prefixKey = prefixTo < 0 ? 0 : counts.keyOf(source.slice(0, prefixTo), this.#scope)
    return this
  }

  /** Takes a unit for a client's connection or flow. */
  takeConnection(): RefusalReason | null {
    return this.#takeUnit('connections')
  }

  /** Takes a unit for a request, or for the upstream side of a TCP connection. */
  takeRequest(): RefusalReason | null {
    return this.#takeUnit('requests')
  }

  /** Counts a unit for something that has begun, and so cannot be refused. */
  addUnit(): void {
    this.#units += 1
    this.#load.addUnits(this, 1)
  }

  /** Counts a request against `max-requests-per-source` of a port. */
  takeRequestOfSource(port: number, max: number | undefined): RefusalReason | null {
    if (max === undefined || this.isProxy) return null
    return this.takeFixed('', this.sourceKey ^ port, max, 'max-requests-per-source')
  }

  /** Counts the request or connection against its upstream. */
  takeTarget(target: LoadTarget): RefusalReason | null {
    this.#releaseTarget()
    this.#load.counts.add(countTables.targets, target.countKey, 1)
    this.#target = target
    return this.#refuse(this.#load.checkTarget(this, target))
  }

  /**
   * Counts this permit against a limit of `max` for all permits with the same `name` and `scope`.
   */
  takeFixed(name: string, scope: number, max: number, reason: RefusalReason): RefusalReason | null {
    const { counts } = this.#load
    const key = counts.keyOf(name, scope)
    if (!counts.tryIncrement(countTables.fixed, key, max)) return this.#refuse(reason)
    this.#fixedKeys ??= []
    this.#fixedKeys.push(key)
    return null
  }

  /**
   * Takes the memory for a head that has grown to `bytes`.
   *
   * @param maxBytes - The fixed limit `max-header-memory`.
   */
  takeHead(
    bytes: number,
    maxBytes: number | undefined,
    kind: keyof typeof headOnsets = 'heads',
  ): RefusalReason | null {
    const kib = headCostKib(bytes)
    if (kib <= this.#headKib) return null
    this.#load.addHeadMemory(this, kib - this.#headKib)
    this.#headKib = kib
    if (this.#load.admitsHeadMemory(this, headOnsets[kind], maxBytes)) return null
    this.releaseHead()
    return this.#refuse('header-memory')
  }

  releaseHead(): void {
    if (this.#headKib > 0) this.#load.addHeadMemory(this, -this.#headKib)
    this.#headKib = 0
  }

  /** Frees all that it holds. It may be called again. */
  release(): void {
    if (this.#units > 0) this.#load.addUnits(this, -this.#units)
    this.#units = 0
    this.releaseHead()
    this.#releaseTarget()
    const keys = this.#fixedKeys
    for (let key = keys?.pop(); key !== undefined; key = keys?.pop()) {
      this.#load.counts.add(countTables.fixed, key, -1)
    }
  }

  #takeUnit(kind: UnitKind): RefusalReason | null {
    this.addUnit()
    if (this.#load.exceedsThrottle(this)) return this.#refuse('tcp-memory')
    return this.#load.admitsUnit(this, kind) ? null : this.#refuse('source-share')
  }

  #releaseTarget(): void {
    if (this.#target !== null) this.#load.counts.add(countTables.targets, this.#target.countKey, -1)
    this.#target = null
  }

  #refuse(reason: RefusalReason | null): RefusalReason | null {
    if (reason !== null) this.#load.recordRefusal(reason, this.address)
    return reason
  }
}
