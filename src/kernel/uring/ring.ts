import { assert } from '../../../mesh/base/assert.ts'
import { Arena, type SlabCounts } from '../arena.ts'
import { EventfdWaker } from './eventfd-waker.ts'
import { KernelError, nativeCalls, nonBlockingOnExec, type Calls } from '../syscalls.ts'
import { kind } from './completion-queue.ts'
import { IovecBuilder } from './iovec-builder.ts'
import { mapAnonymous, writePointer, type Mapping } from '../mapping.ts'
import {
  heldLarge,
  heldSmall,
  largeGroup,
  ProvidedBufferRing,
  smallGroup,
} from './provided-buffer-ring.ts'
import {
  enterNumber,
  getEvents,
  halfClosed,
  moreFollows,
  operation,
  pollFirst,
  readable,
  repeatedAccept,
  repeatedPoll,
  repeatedReceive,
  selectBuffer,
  sendFlags,
  silentSuccess,
  writable,
} from './opcodes.ts'
import { WaitPolicy } from './wait-policy.ts'
import type { Completion, RingEvents } from './ring-events.ts'
import { giveBack, setUpRing, submissions, type RingMemory } from './ring-setup.ts'

const registerNumber = 427
const registerEventFd = 4
const registerBuffers = 22
/** In the flags of the ring: the kernel keeps completions that found no room, for the next call. */
const hasOverflow = 2
/** In the flags of the completions: the eventfd stays quiet. */
const bellDisabled = 1

const longBytes = 96 * 1024
const slotMask = 2 ** 20 - 1

/** EINTR, EAGAIN, EBUSY: the kernel takes the rest the next time. */
const passing: readonly number[] = [4, 11, 16]

/** Whom an operation is about: `slot` is below 2 ** 20, and comes back with its generation. */
export interface Target {
  readonly fd: number
  readonly slot: number
  readonly generation: number
}

/** Of what one receive follows another. */
export interface Source extends Target {
  /** The last one has taken all there was. */
  readonly isEmpty: boolean
  /** The next one may fill a large slab. */
  readonly isBulk: boolean
}

/** `now` while Node has nothing to do, `when-woken` while the ring has nothing to do. */
export type NextTurn = 'now' | 'after-node' | 'when-woken'

/**
 * One io_uring. Operations are written into memory, and one call hands them over, waits and collects
 * what is done. While there is work the thread sleeps in that call, which ends for Node's events and
 * after a tick, too; otherwise it sleeps in Node's own loop, and an eventfd wakes it.
 */
export class Ring {
  readonly arena: Arena
  readonly calls: Calls
  /** What the next `send` sends. */
  readonly gathering: IovecBuilder
  readonly #events: RingEvents
  readonly #memory: RingMemory
  readonly #words: Int32Array
  readonly #entries: Int32Array
  readonly #offers: ProvidedBufferRing
  readonly #largeOffers: ProvidedBufferRing
  readonly #completion: Completion = { value: 0, hasMore: false, slab: -1, isNonEmpty: false }
  readonly #bell: EventfdWaker
  readonly #pace: WaitPolicy
  #tail = 0
  #queued = 0
  /** The kernel has more to tell of what was begun. */
  #isBehind = false
  #isAwake = false
  #isNodeWatched = false
  #isTicking = false
  /** Since the last tick. */
  #hasWorked = false
  #isClosed = false

  constructor(slabs: SlabCounts, events: RingEvents) {
    const calls = nativeCalls()
    if (calls === null) throw new Error('this Node has no node:ffi')
    this.calls = calls
    this.#events = events
    this.#memory = setUpRing(calls)
    this.#words = this.#memory.words
    this.#entries = this.#memory.entries
    this.arena = new Arena(calls, slabs)
    this.gathering = new IovecBuilder(calls, this.arena)
    this.#offers = new ProvidedBufferRing(calls, this.arena, { count: heldSmall, isLarge: false })
    this.#largeOffers = new ProvidedBufferRing(calls, this.arena, {
      count: heldLarge,
      isLarge: true,
    })
    const room = mapAnonymous(calls, 4096)
    this.#offer(this.#offers, smallGroup, room)
    this.#offer(this.#largeOffers, largeGroup, room)
    this.#bell = new EventfdWaker(calls, room, () => events.onWake())
    new Int32Array(room.buffer, 0, 1)[0] = this.#bell.fd
    this.#register(registerEventFd, room.address)
    this.#pace = new WaitPolicy(calls)
  }

  /** What other rings of this process know it by. */
  get number(): number {
    return this.#memory.fd
  }

  /** Slabs that somebody outside of the ring holds. */
  get slabsInUse(): number {
    return this.arena.taken - this.#offers.held - this.#largeOffers.held
  }

  /** Clients, one after the other, until told otherwise. */
  accept(target: Target): void {
    const entry = this.#entry(operation.accept | repeatedAccept, target, kind.accept)
    this.#entries[entry + 7] = nonBlockingOnExec
  }

  /** Gives a client to another ring, which expects it. */
  handOver(fd: number, ring: number): void {
    const target = { fd: ring, slot: 0, generation: fd }
    const entry = this.#entry(operation.message | silentSuccess, target, kind.stranded)
    this.#entries[entry + 2] = kind.guest << 20
    this.#entries[entry + 6] = fd
    this.calls.estate?.closed(fd)
  }

  /** Whatever comes, until there is no slab or no more to come. */
  receiveAll(target: Target): void {
    this.#entry(operation.receive | selectBuffer | repeatedReceive, target, kind.receive)
  }

  /** Once, and no more than `most` unless a large slab is there for it; 0: what a slab holds. */
  receive(source: Source, most: number): void {
    const word = operation.receive | selectBuffer | (source.isEmpty ? pollFirst : 0)
    const entry = this.#entry(word, source, kind.receive)
    if (source.isBulk && this.#largeOffers.held > 0) this.#entries[entry + 10] = largeGroup
    else this.#entries[entry + 6] = most
  }

  /** Ends `receiveAll`, or `accept`, which says so. */
  stopReceiving(target: Target, what: 'receive' | 'accept' = 'receive'): void {
    this.#cancel(target.slot | (kind[what] << 20), target.generation)
  }

  /**
   * What the kernel takes at once; -EAGAIN when nothing. Of a short one it says nothing when it took
   * all, which it has once `isHandedOver`; behind a long one more waits, and the next turn is due.
   * Where FIN is next, the last bytes wait for it and share its packet.
   */
  send(target: Target, isFinNext = false): void {
    const { count, bytes } = this.gathering
    assert(count > 0, 'something was gathered')
    const silence = bytes < longBytes ? silentSuccess : 0
    const word = count === 1 ? operation.send : operation.sendMessage
    const entry = this.#entry(word | silence, target, kind.send)
    this.gathering.finish(this.#entries, entry + 4)
    this.#entries[entry + 6] = count === 1 ? bytes : 1
    this.#entries[entry + 7] = isFinNext ? sendFlags | moreFollows : sendFlags
  }

  /** Or has failed to: `onWritable` is told the socket's events. */
  whenConnected(target: Target): void {
    this.#poll(target, kind.writable, writable)
  }

  /**
   * Or has failed. Of a peer that has half-closed a single poll would tell at once, each time: so this
   * one stays until there is more to say, is cancelled then, and its end is what is told.
   */
  whenWritable(target: Target, toldAs: 'writable' | 'ready'): void {
    this.#entries[this.#poll(target, kind[toldAs], writable) + 6] = repeatedPoll
  }

  /** Or has ended; told by `onReady`. */
  whenReadable(target: Target): void {
    this.#poll(target, kind.ready, readable)
  }

  /** After everything that was asked for before. */
  closeDescriptor(fd: number): void {
    this.#entry(operation.close | silentSuccess, { fd, slot: 0, generation: 0 }, kind.ignored)
    this.calls.estate?.closed(fd)
  }

  /** Everything that was asked for has been begun, and what failed of it at once was told. */
  get isHandedOver(): boolean {
    return this.#queued === 0 && !this.#isBehind
  }

  /** Hands over what is queued, waits a moment for something to be done if it may, and tells of it. */
  turn(mayWait = true): NextTurn {
    if (this.#isClosed) return 'when-woken'
    const queued = this.#queued
    const watches = this.#isAwake && this.#watchNode()
    this.#enter(watches && mayWait ? 1 : 0)
    if (this.#reap() + queued > 0) {
      this.#hasWorked = true
      this.#setAwake(true)
      // Node hears of its own events at once, and of time after a tick.
      return watches && this.#isTicking && this.#isNodeWatched ? 'now' : 'after-node'
    }
    if (!this.#isAwake) return 'when-woken'
    if (watches && (this.#isTicking || this.#hasWorked)) {
      if (!this.#isTicking) this.#hasWorked = false
      return 'after-node'
    }
    return this.#fallAsleep() ? 'when-woken' : 'after-node'
  }

  /** Hands over what is queued, and ends everything that is under way. */
  close(): void {
    if (this.#isClosed) return
    this.#enter(0)
    this.#isClosed = true
    this.#pace.rest()
    this.#bell.destroy()
    this.arena.empty()
    // Whoever settles the estate finds clients in there of whom nobody has heard, and closes it.
    if (this.calls.estate !== null) return
    const { done, fd } = this.#memory
    for (const client of done.clients(() => this.#enter(0))) this.calls.close(client)
    this.calls.close(fd)
    giveBack(this.calls, this.#memory)
  }

  /** False when something came before the bell could ring for it. */
  #fallAsleep(): boolean {
    this.#pace.rest()
    this.#setAwake(false)
    this.#enter(0)
    const { done } = this.#memory
    const isIdle = done.taken === done.end
    if (!isIdle) this.#setAwake(true)
    return isIdle
  }

  #setAwake(isAwake: boolean): void {
    if (this.#isAwake === isAwake) return
    this.#isAwake = isAwake
    Atomics.store(this.#words, this.#memory.doneFlagsAt, isAwake ? bellDisabled : 0)
  }

  /** Node's own events end our waiting, and so does time. False when there is no way to see to it. */
  #watchNode(): boolean {
    const { poller } = this.#bell
    if (poller === null) return false
    if (!this.#isNodeWatched) {
      this.#poll({ ...noTarget, fd: poller }, kind.node, readable)
      this.#isNodeWatched = true
    }
    if (!this.#isTicking) {
      const entry = this.#entry(operation.timeout, noTarget, kind.tick)
      writePointer(this.#entries, entry + 4, this.#pace.tick())
      this.#entries[entry + 6] = 1
      this.#isTicking = true
    }
    return true
  }

  #enter(least: number): void {
    this.#offers.refill()
    this.#largeOffers.refill()
    const count = this.#queued
    const taken = this.calls.enter(enterNumber, this.#memory.fd, count, least, getEvents, 0n, 0n)
    if (taken >= 0) {
      this.#queued = count - taken
      if (this.#queued === 0) this.gathering.rewind()
      return
    }
    const errno = this.calls.errno()
    if (!passing.includes(errno)) throw new KernelError('io_uring_enter', errno)
  }

  /** How much was done of what others asked for. */
  #reap(): number {
    const { done, flagsAt } = this.#memory
    this.#isBehind = ((this.#words[flagsAt] ?? 0) & hasOverflow) !== 0
    const { end } = done
    let count = 0
    // Whoever closes the ring on hearing of something has taken the rest.
    while (done.taken !== end && !this.#isClosed) {
      // Before it counts as heard: wherever the thread ends, the client is found.
      const { client } = done
      if (client >= 0) this.calls.estate?.opened(client)
      const at = done.take()
      const tag = this.#words[at] ?? 0
      if (tag >>> 20 < kind.node) {
        count += 1
        this.#tell(tag, at)
      } else if (tag >>> 20 === kind.node) this.#isNodeWatched = false
      else if (tag >>> 20 === kind.tick) this.#isTicking = false
    }
    done.free()
    this.#pace.countTurn(count)
    return count
  }

  #tell(tag: number, at: number): void {
    const words = this.#words
    const completion = this.#completion
    const generation = words[at + 1] ?? 0
    const value = words[at + 2] ?? 0
    const flags = words[at + 3] ?? 0
    const slot = tag & slotMask
    const what = tag >>> 20
    if (what === kind.send) return this.#events.onSent(slot, generation, value)
    const hasMore = (flags & 2) !== 0
    if (hasMore && (what === kind.writable || what === kind.ready)) {
      if (value !== halfClosed) this.#cancel(tag, generation)
      return
    }
    if (what === kind.writable) return this.#events.onWritable(slot, generation, value)
    if (what === kind.ready) return this.#events.onReady(slot, generation)
    if (what === kind.guest) return this.#events.onGuest(value, true)
    // The other ring is gone.
    if (what === kind.stranded) return this.#events.onGuest(generation, false)
    completion.value = value
    completion.hasMore = hasMore
    completion.isNonEmpty = (flags & 4) !== 0
    completion.slab = (flags & 1) === 0 ? -1 : this.arena.heldIn(flags >>> 16)
    if (completion.slab >= 0) this.#offersLike(completion.slab).taken()
    if (what === kind.receive) this.#events.onReceived(slot, generation, completion)
    else this.#events.onAccepted(generation, completion)
  }

  #poll(target: Target, what: number, events: number): number {
    const entry = this.#entry(operation.pollAdd, target, what)
    this.#entries[entry + 7] = events
    return entry
  }

  #cancel(tag: number, generation: number): void {
    const entry = this.#entry(operation.cancel, noTarget, kind.ignored)
    this.#entries[entry + 4] = tag
    this.#entries[entry + 5] = generation
  }

  #entry(word: number, { fd, slot, generation }: Target, what: number): number {
    if (this.#queued >= submissions - 8) this.#enter(0)
    assert(this.#queued < submissions, 'the kernel takes what was asked for')
    const entries = this.#entries
    const at = (this.#tail & (submissions - 1)) << 4
    entries[at] = word
    entries[at + 1] = fd
    for (let each = 2; each < 8; each++) entries[at + each] = 0
    entries[at + 8] = slot | (what << 20)
    entries[at + 9] = generation
    entries[at + 10] = 0
    entries[at + 11] = 0
    this.#tail = (this.#tail + 1) | 0
    // At once: should the thread end before the kernel looks, whoever settles its estate does.
    this.#words[this.#memory.tailAt] = this.#tail
    this.#queued += 1
    return at
  }

  #offersLike(slab: number): ProvidedBufferRing {
    return this.arena.isLarge(slab) ? this.#largeOffers : this.#offers
  }

  /** They are known to operations by the number of their group. */
  #offer({ address, count }: ProvidedBufferRing, group: number, room: Mapping): void {
    new BigUint64Array(room.buffer, 0, 2).set([address, BigInt(count) | (BigInt(group) << 32n)])
    this.#register(registerBuffers, room.address)
  }

  #register(what: number, address: bigint): void {
    const result = this.calls.register(registerNumber, this.#memory.fd, what, address, 1)
    if (result >= 0) return
    const error = new KernelError('io_uring_register', this.calls.errno())
    this.calls.close(this.#memory.fd)
    giveBack(this.calls, this.#memory)
    throw error
  }
}

const noTarget: Target = { fd: -1, slot: 0, generation: 0 }
