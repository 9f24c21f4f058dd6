// A packet changes no state until it has been authenticated. Bad packets are counted, and never logged.
import type { RemoteInfo, Socket } from 'node:dgram'
import { assert } from '../../base/assert.ts'
import type { Datagrams } from '../../base/datagrams.ts'
import { formatHostPort, parseHostPort, plainHost, type HostPort } from '../../base/host-port.ts'
import type { Log } from '../../base/log.ts'
import { bindUdp } from '../local-address.ts'
import { maxPayloadBytes, PacketCipher } from './packet-cipher.ts'

export interface EncryptedUdpOptions {
  /** The address to listen on. Port 0 selects a free port. */
  readonly listen: HostPort
  /** AES-256 keys. The first one encrypts, and any of them decrypts. */
  readonly keys: readonly Uint8Array[]
}

/** Packet counts since the start. They are the only trace of packets that fail to decrypt. */
export interface DatagramCounters {
  readonly sent: number
  readonly received: number
  /** Packets with an unknown key, a bad tag or a replayed counter. */
  readonly refused: number
  readonly sendErrors: number
}

/**
 * The encrypted UDP socket for SWIM (7946/udp). Any host can send to it, so bad packets are counted
 * but not logged.
 */
export class EncryptedUdp implements Datagrams {
  /** Largest payload that `send` takes. A longer payload is dropped and counted as a send error. */
  readonly maxPayloadBytes = maxPayloadBytes
  /**
   * The socket for each address family. They are the same socket unless the listen address is a
   * wildcard.
   */
  readonly #sockets: Readonly<Record<'ipv4' | 'ipv6', Socket>>
  readonly #cipher: PacketCipher
  readonly #counters = { sent: 0, received: 0, refused: 0, sendErrors: 0 }
  #listener: ((from: string, packet: Uint8Array) => void) | null = null
  #isClosed = false

  private constructor(sockets: readonly Socket[], keys: readonly Uint8Array[], log: Log) {
    const [ipv4, ipv6] = sockets
    assert(ipv4 !== undefined, 'a socket is bound')
    this.#sockets = { ipv4, ipv6: ipv6 ?? ipv4 }
    this.#cipher = new PacketCipher(keys)
    for (const socket of sockets) {
      socket.on('message', (packet, from) => this.#receive(packet, from))
      socket.on('error', (error) => log.error({ error: error.message }, 'UDP socket failed'))
    }
  }

  /**
   * Binds the UDP port.
   *
   * @throws MeshError `transport/cannot-listen`.
   */
  static async open(options: EncryptedUdpOptions, deps: { log: Log }): Promise<EncryptedUdp> {
    return new EncryptedUdp(await bindUdp(options.listen), options.keys, deps.log)
  }

  get address(): string {
    const { address, port } = this.#sockets.ipv4.address()
    return formatHostPort({ host: address, port })
  }

  get counters(): DatagramCounters {
    return { ...this.#counters }
  }

  useKeys(keys: readonly Uint8Array[]): void {
    this.#cipher.useKeys(keys)
  }

  send(to: string, packet: Uint8Array): void {
    if (this.#isClosed) return
    const target = parseHostPort(to)
    if (target === null || packet.length > maxPayloadBytes) {
      this.#counters.sendErrors++
      return
    }
    this.#counters.sent++
    const socket = target.host.includes(':') ? this.#sockets.ipv6 : this.#sockets.ipv4
    socket.send(this.#cipher.encrypt(packet), target.port, target.host, (error) => {
      if (error !== null) this.#counters.sendErrors++
    })
  }

  onPacket(listener: (from: string, packet: Uint8Array) => void): void {
    assert(this.#listener === null, 'datagrams have one listener')
    this.#listener = listener
  }

  async close(): Promise<void> {
    if (this.#isClosed) return
    this.#isClosed = true
    for (const socket of new Set(Object.values(this.#sockets))) await socket[Symbol.asyncDispose]()
  }

  #receive(packet: Uint8Array, from: RemoteInfo): void {
    const payload = this.#cipher.decrypt(packet)
    if (payload === null) {
      this.#counters.refused++
      return
    }
    this.#counters.received++
    this.#listener?.(formatHostPort({ host: plainHost(from.address), port: from.port }), payload)
  }
}
