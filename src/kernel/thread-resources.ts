import { fstatSync } from 'node:fs'
import type { Calls } from './syscalls.ts'
import { CompletionQueue, type CqOffsets } from './uring/completion-queue.ts'
import { enterNumber, getEvents } from './uring/opcodes.ts'
import type { Sockets } from './sockets.ts'
import { tlsCalls } from './tls/openssl-calls.ts'
import { untaken, type SqOffsets } from './uring/unsubmitted-sqes.ts'

/** Numbers are the lowest that are free: nobody has as many open. */
const descriptorsMost = 2 ** 20
const mappingsMost = 32
const mappingBytes = 16
/**
 * Of its ring: how much it has heard, its number, in which mappings its queues and the entries lie,
 * and where in the first of them.
 */
const ringWords = 10
const doneFrom = 6
/** More than a thread has at once. */
const sessionsMost = 2 ** 14
const contextsMost = 16
const leftWords = 2
/** With the number of its thread: nobody has heard of this client yet. */
const isUnheard = 2 ** 15
/** What there is of a thread, one behind the other. */
const ringFrom = mappingsMost * mappingBytes
const sessionsFrom = ringFrom + 8 * Math.ceil(ringWords / 2)
const contextsFrom = sessionsFrom + 8 * sessionsMost
const leftFrom = contextsFrom + 8 * contextsMost
const threadBytes = leftFrom + 8 * leftWords

/** Sessions of OpenSSL, and what they are made from, which holds the key. */
export type TlsType = 'SSL' | 'SSL_CTX'

/** A client that the thread did not serve, and the ring that expects it from there; 0: none. */
export interface Orphan {
  readonly client: number
  readonly ring: number
}

/** Where the memory of a ring begins. */
export interface MappedRing {
  readonly queues: bigint
  readonly entries: bigint
}

/**
 * What a thread has of the kernel's and of OpenSSL's. Descriptors and memory are the process's and
 * outlive a thread that could not clear up, as when its memory ran out: its clients would wait for
 * ever, new ones still come to it, and its key can be read. So it is written down here, and whoever
 * started the thread settles it.
 */
export class ThreadResources {
  /** By descriptor: the thread that has it, counted from 1; 0: none of these. See `onItsWay`. */
  readonly #owners: Uint16Array
  readonly #own: number
  /** Of this thread: address and length of each. */
  readonly #mappings: BigUint64Array
  readonly #ring: Int32Array
  /** Addresses, and zeros. */
  readonly #tls: Readonly<Record<TlsType, BigUint64Array>>
  /** The last descriptor that was left to Node, and which file it was. */
  readonly #left: BigUint64Array

  constructor(memory: SharedArrayBuffer, own: number) {
    this.#owners = new Uint16Array(memory, 0, descriptorsMost)
    this.#own = own + 1
    const at = this.#owners.byteLength + own * threadBytes
    this.#mappings = new BigUint64Array(memory, at, mappingsMost * 2)
    this.#ring = new Int32Array(memory, at + ringFrom, ringWords)
    this.#tls = {
      SSL: new BigUint64Array(memory, at + sessionsFrom, sessionsMost),
      SSL_CTX: new BigUint64Array(memory, at + contextsFrom, contextsMost),
    }
    this.#left = new BigUint64Array(memory, at + leftFrom, leftWords)
  }

  static memory(threads: number): SharedArrayBuffer {
    const ownersBytes = descriptorsMost * Uint16Array.BYTES_PER_ELEMENT
    return new SharedArrayBuffer(ownersBytes + threads * threadBytes)
  }

  /** The number of its ring; 0: it has none. */
  get ring(): number {
    return this.#ring[1] ?? 0
  }

  opened(fd: number): void {
    this.#owners[fd] = this.#own
  }

  /** A client that this thread is to hear of, or that it gives away: others serve it if that fails. */
  onItsWay(client: number): void {
    this.#owners[client] = this.#own | isUnheard
  }

  /** Or its ring was asked to, or to give it away: once the kernel hears of that, it is anybody's. */
  closed(fd: number): void {
    this.#owners[fd] = 0
  }

  /** Node has it next, and closes it with the thread; should that end before, it is still open. */
  leave(fd: number): void {
    this.#left.set([BigInt(fd), fileOf(fd)])
    this.closed(fd)
  }

  mapped(address: bigint, length: number): void {
    const at = this.#mappings.indexOf(0n)
    if (at >= 0) this.#mappings.set([address, BigInt(length)], at)
  }

  made(type: TlsType, address: bigint): void {
    this.#replace(type, 0n, address)
  }

  /** Or will be next: a thread that ends in between leaves it behind, but nothing is freed twice. */
  freed(type: TlsType, address: bigint): void {
    this.#replace(type, address, 0n)
  }

  /** Of its ring; it counts there what it hears. */
  ringAt(fd: number, mapped: MappedRing, places: CqOffsets & SqOffsets): Int32Array {
    const { doneHeadAt, doneTailAt, doneMask, doneAt, headAt, tailAt } = places
    const queues = this.#mappings.indexOf(mapped.queues)
    const entries = this.#mappings.indexOf(mapped.entries)
    this.#ring.set([0, fd, queues, entries, headAt, tailAt])
    this.#ring.set([doneHeadAt, doneTailAt, doneMask, doneAt], doneFrom)
    return this.#ring
  }

  /**
   * The thread has ended, and nobody looks at its memory any more. Whoever was on the way to it can
   * still be served by others.
   */
  reclaim(calls: Calls, sockets: Sockets): Orphan[] {
    this.#takeBack()
    const clients = [...this.#unheard(calls), ...this.#part(calls)]
    for (const client of this.#all(this.#own | isUnheard)) clients.push({ client, ring: 0 })
    for (const fd of this.#all(this.#own)) {
      // An end in order would tell a client that it had heard all.
      if (sockets.remoteAddress(fd) !== null) sockets.disconnect(fd)
      calls.close(fd)
    }
    // Now that the ring is closed, nobody comes to it any more.
    clients.push(...this.#unheard(calls))
    for (let at = 0; at < this.#mappings.length; at += 2) {
      const [address = 0n, length = 0n] = this.#mappings.subarray(at, at + 2)
      if (length > 0n) calls.munmap(address, length)
    }
    this.#mappings.fill(0n)
    this.#ring.fill(0)
    this.#free('SSL')
    this.#free('SSL_CTX')
    return clients
  }

  /** Under its number somebody else's may be open by now. */
  #takeBack(): void {
    const [fd = 0n, file = 0n] = this.#left
    if (file !== 0n && fileOf(Number(fd)) === file) this.onItsWay(Number(fd))
    this.#left.fill(0n)
  }

  #free(type: TlsType): void {
    const addresses = this.#tls[type]
    for (const each of addresses) if (each !== 0n) tlsCalls()?.[`${type}_free`](each)
    addresses.fill(0n)
  }

  #replace(type: TlsType, address: bigint, by: bigint): void {
    const at = this.#tls[type].indexOf(address)
    if (at >= 0) this.#tls[type][at] = by
  }

  /** Closes what the kernel was still to close; whom it was to give to another ring, others serve. */
  #part(calls: Calls): Orphan[] {
    const [, , queues = 0, entries = 0, headAt = 0, tailAt = 0] = this.#ring
    const words = this.#wordsOf(calls, queues)
    const asked = this.#wordsOf(calls, entries)
    if (tailAt === 0 || words === null || asked === null) return []
    const clients: Orphan[] = []
    for (const { fd, ring } of untaken(words, asked, { headAt, tailAt })) {
      this.closed(fd)
      if (ring === null) calls.close(fd)
      else clients.push({ client: fd, ring })
    }
    return clients
  }

  #unheard(calls: Calls): Orphan[] {
    const [, fd = 0, queues = 0] = this.#ring
    const [doneHeadAt = 0, doneTailAt = 0, doneMask = 0, doneAt = 0] = this.#ring.subarray(doneFrom)
    const words = this.#wordsOf(calls, queues)
    if (doneAt === 0 || words === null) return []
    const places = { doneHeadAt, doneTailAt, doneMask, doneAt }
    const isOpen = this.#owners[fd] === this.#own
    const collect = (): void => {
      if (isOpen) calls.enter(enterNumber, fd, 0, 0, getEvents, 0n, 0n)
    }
    const clients = [...new CompletionQueue(words, places, this.#ring).clients(collect)]
    // The last one may have been written down already.
    for (const client of clients) this.closed(client)
    return clients.map((client) => ({ client, ring: 0 }))
  }

  #wordsOf(calls: Calls, mapping: number): Int32Array | null {
    const [address = 0n, length = 0n] = this.#mappings.subarray(mapping, mapping + 2)
    return length === 0n ? null : new Int32Array(calls.view(address, Number(length)))
  }

  /** With this mark, which they lose. */
  #all(mark: number): number[] {
    const found: number[] = []
    for (let fd = this.#owners.indexOf(mark); fd >= 0; fd = this.#owners.indexOf(mark, fd)) {
      this.closed(fd)
      found.push(fd)
    }
    return found
  }
}

/** No other socket that is open has the same number; 0: it is closed. */
function fileOf(fd: number): bigint {
  try {
    return fstatSync(fd, { bigint: true }).ino
  } catch {
    return 0n
  }
}
