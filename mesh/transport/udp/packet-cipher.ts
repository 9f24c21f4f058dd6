// Each process encrypts with its own derived key and a counter, so no nonce is used twice.
import {
  createCipheriv,
  createDecipheriv,
  createHash,
  createSecretKey,
  hkdfSync,
  randomBytes,
  type KeyObject,
} from 'node:crypto'
import QuickLRU from 'quick-lru'
import { assert } from '../../base/assert.ts'
import { ReplayWindows } from './replay-window.ts'

const version = 1
const keyIdBytes = 4
const saltBytes = 16
const counterBytes = 8
const tagBytes = 16
const saltAt = 1 + keyIdBytes
const counterAt = saltAt + saltBytes
const headerBytes = counterAt + counterBytes
const maxSenders = 4096

/**
 * Largest gossip packet, including header and tag. It fits IPv6's minimum MTU of 1,280 bytes, so it
 * is not fragmented.
 */
export const maxPacketBytes = 1200
/** The plaintext that one packet can carry. */
export const maxPayloadBytes = maxPacketBytes - headerBytes - tagBytes

interface RingKey {
  readonly id: Uint8Array
  readonly key: Uint8Array
}

/**
 * Encrypts and decrypts gossip packets with AES-256-GCM, and rejects replays.
 *
 *     version (1) | key id (4) | salt (16) | counter (8) | ciphertext | tag (16)
 *
 * The header is authenticated. All members share the gossip key, and GCM breaks if two of them use
 * the same nonce. Each process therefore derives its own key from the shared key and a random salt
 * (HKDF, RFC 5869), and uses its counter as the nonce.
 */
export class PacketCipher {
  readonly #salt = Uint8Array.from(randomBytes(saltBytes))
  readonly #windows = new ReplayWindows(maxSenders)
  /** Caches the derived keys of authenticated senders. */
  readonly #senderKeys = new QuickLRU<string, KeyObject>({ maxSize: maxSenders })
  #ring: readonly RingKey[] = []
  #sendKey: { id: Uint8Array; key: KeyObject } | null = null
  #counter = 0n

  constructor(keys: readonly Uint8Array[]) {
    this.useKeys(keys)
  }

  /** Replaces the keyring. The first key encrypts. The counter continues, so no nonce is reused. */
  useKeys(keys: readonly Uint8Array[]): void {
    assert(keys.length > 0, 'a key ring has at least one key')
    assert(
      keys.every((key) => key.length === 32),
      'gossip keys have 256 bits',
    )
    this.#ring = keys.map((key) => ({ id: keyIdOf(key), key: Uint8Array.from(key) }))
    const [first] = this.#ring
    assert(first !== undefined, 'the key ring is not empty')
    this.#sendKey = { id: first.id, key: deriveSenderKey(first.key, this.#salt) }
    this.#senderKeys.clear()
  }

  encrypt(payload: Uint8Array): Uint8Array {
    assert(payload.length <= maxPayloadBytes, `a packet carries at most ${maxPayloadBytes} bytes`)
    assert(this.#sendKey !== null, 'the constructor sets the send key')
    this.#counter++
    const packet = new Uint8Array(headerBytes + payload.length + tagBytes)
    packet[0] = version
    packet.set(this.#sendKey.id, 1)
    packet.set(this.#salt, saltAt)
    new DataView(packet.buffer).setBigUint64(counterAt, this.#counter)
    const header = packet.subarray(0, headerBytes)
    const cipher = createCipheriv('aes-256-gcm', this.#sendKey.key, nonceOf(header))
    cipher.setAAD(header)
    packet.set(cipher.update(payload), headerBytes)
    cipher.final()
    packet.set(cipher.getAuthTag(), headerBytes + payload.length)
    return packet
  }

  /**
   * Returns a packet's plaintext, or null if the packet has an unknown key, fails authentication or
   * is a replay.
   */
  decrypt(packet: Uint8Array): Uint8Array | null {
    if (packet.length < headerBytes + tagBytes || packet.length > maxPacketBytes) return null
    if (packet[0] !== version) return null
    const ringKey = this.#ring.find(({ id }) => isEqual(id, packet.subarray(1, saltAt)))
    if (ringKey === undefined) return null

    const header = packet.subarray(0, headerBytes)
    const sender = Buffer.from(packet.subarray(1, counterAt)).toString('latin1')
    const counter = new DataView(packet.buffer, packet.byteOffset).getBigUint64(counterAt)
    if (!this.#windows.isFresh(sender, counter)) return null

    const key =
      this.#senderKeys.peek(sender) ??
      deriveSenderKey(ringKey.key, header.subarray(saltAt, counterAt))
    const payload = decryptPayload(key, header, packet.subarray(headerBytes))
    if (payload === null) return null

    // State changes only after authentication, so a forgery cannot use up a counter or evict a
    // sender.
    this.#windows.accept(sender, counter)
    this.#senderKeys.set(sender, key)
    return payload
  }
}

function decryptPayload(
  key: KeyObject,
  header: Uint8Array,
  ciphertext: Uint8Array,
): Uint8Array | null {
  const tagAt = ciphertext.length - tagBytes
  const decipher = createDecipheriv('aes-256-gcm', key, nonceOf(header), {
    authTagLength: tagBytes,
  })
  decipher.setAAD(header)
  decipher.setAuthTag(ciphertext.subarray(tagAt))
  const payload = Uint8Array.from(decipher.update(ciphertext.subarray(0, tagAt)))
  try {
    decipher.final()
    return payload
  } catch {
    return null
  }
}

function nonceOf(header: Uint8Array): Uint8Array {
  const nonce = new Uint8Array(12)
  nonce.set(header.subarray(counterAt, headerBytes), 4)
  return nonce
}

const keyIdOf = (key: Uint8Array): Uint8Array =>
  Uint8Array.from(createHash('sha256').update(key).digest().subarray(0, keyIdBytes))

/**
 * Derives one sender's AES key from the gossip key and the sender's salt. A `KeyObject` spares each
 * packet the validation of raw key bytes.
 */
const deriveSenderKey = (key: Uint8Array, salt: Uint8Array): KeyObject =>
  createSecretKey(new Uint8Array(hkdfSync('sha256', key, salt, 'meshd datagram 1', 32)))

const isEqual = (one: Uint8Array, other: Uint8Array): boolean =>
  one.every((byte, at) => byte === other[at])
