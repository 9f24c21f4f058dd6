// Reads the kernel's sets of answered and refused calls.
import { parseGoDuration } from '#model/formats/units.ts'
import { callSets, callTimeoutSeconds } from '../call-rules.ts'
import type { RunCommand } from '../host-command.ts'

/** One element of a set. */
export interface KernelCall {
  readonly source: string
  readonly destination: string
  readonly protocol: 'tcp' | 'udp'
  readonly port: number
  readonly isRefused: boolean
  readonly packets: number
  readonly lastAtMs: number
}

/** Two readings of an unchanged element give times that differ by less than this. */
const maxJitterMs = 60_000

/** Follows the two sets. Calls must not overlap. */
export class CallSets {
  readonly #run: RunCommand
  #previous = new Map<string, KernelCall>()

  constructor(run: RunCommand) {
    this.#run = run
  }

  /** Returns the calls with packets since the last reading, each with the number of those packets. Null if nft fails. */
  async read(nowMs: number): Promise<{ calls: KernelCall[]; isFull: boolean } | null> {
    const seen = await this.#list('seen', nowMs)
    const refused = seen && (await this.#list('refused', nowMs))
    if (seen === null || refused === null) return null

    const previous = this.#previous
    this.#previous = new Map([...seen, ...refused].map((call) => [keyOf(call), call]))
    const calls = [...this.#previous].flatMap(([key, call]) => {
      const packets = newPacketsOf(call, previous.get(key))
      return packets > 0 ? { ...call, packets } : []
    })
    return { calls, isFull: seen.length >= callSets.seen || refused.length >= callSets.refused }
  }

  /** Forgets the counters, because the sets were emptied. */
  reset(): void {
    this.#previous.clear()
  }

  async #list(set: keyof typeof callSets, nowMs: number): Promise<KernelCall[] | null> {
    const { output, error } = await this.#run('nft', [`list set ip mesh ${set}`])
    if (error !== null) return null

    // Without /etc/protocols, nft prints the protocol's number.
    const elements = output.matchAll(
      /\b([\d.]{7,15}) \. ([\d.]{7,15}) \. (tcp|udp|6|17) \. (\d+)([^,}]*)/g,
    )
    return Array.from(elements, ([, source = '', destination = '', protocol, port, rest = '']) => {
      const leftMs = parseGoDuration(/expires (\w+)/.exec(rest)?.[1] ?? '') ?? 0
      return {
        source,
        destination,
        protocol: protocol === 'tcp' || protocol === '6' ? 'tcp' : 'udp',
        port: Number(port),
        isRefused: set === 'refused',
        packets: Number(/packets (\d+)/.exec(rest)?.[1] ?? 1),
        lastAtMs: nowMs - (callTimeoutSeconds * 1000 - leftMs),
      }
    })
  }
}

const keyOf = ({ source, destination, protocol, port, isRefused }: KernelCall): string =>
  [source, destination, protocol, port, isRefused].join()

/** Counts the packets since an earlier reading. An element may have expired and begun anew in between. */
function newPacketsOf({ packets, lastAtMs }: KernelCall, before: KernelCall | undefined): number {
  if (before === undefined || packets < before.packets) return packets
  if (packets > before.packets) return packets - before.packets
  return lastAtMs - before.lastAtMs > maxJitterMs ? packets : 0
}
