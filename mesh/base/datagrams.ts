/**
 * Unreliable, unordered packets between members. The implementation encrypts them (AES-256-GCM).
 */
export interface Datagrams {
  /** Sends a packet to the address `to` (`host:port`). Failures are not reported. */
  send(to: string, packet: Uint8Array): void
  /** Sets the one listener. It receives every packet that a known key decrypts. */
  onPacket(listener: (from: string, packet: Uint8Array) => void): void
}
