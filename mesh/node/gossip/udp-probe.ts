import { withTimeout } from '../../base/clock.ts'
import type { NodeId } from '../../base/ids.ts'
import type { DriverDeps } from '../../base/log.ts'
import { EncryptedUdp } from '../../transport/udp/encrypted-udp.ts'
import { isRefused } from '../../wire/frames.ts'
import { decodeSwimMessage, encodeSwimMessage } from '../../wire/swim-message.ts'

const timeoutMs = 4000
const resendMs = 500

/** A node and the `host:port` of its gossip socket. */
export interface UdpProbeTarget {
  readonly node: NodeId
  readonly address: string
}

interface UdpProbeSource extends DriverDeps {
  readonly self: NodeId
  /** The address to send from. */
  readonly host: string
  readonly keys: readonly Uint8Array[]
}

/**
 * Sends SWIM pings to the targets, and resolves with those that acked within 4 s.
 *
 * It uses a socket of its own. The acks to SWIM's socket have the gossip port as their destination
 * too, so a failure there would not show which direction is blocked.
 *
 * @throws MeshError `transport/cannot-listen`.
 */
export async function probeGossipPorts(
  targets: readonly UdpProbeTarget[],
  { self, host, keys, clock, log }: UdpProbeSource,
): Promise<ReadonlySet<NodeId>> {
  const acked = new Set<NodeId>()
  if (targets.length === 0) return acked

  const socket = await EncryptedUdp.open({ listen: { host, port: 0 }, keys }, { log })
  const complete = Promise.withResolvers<void>()
  socket.onPacket((_from, packet) => {
    const message = decodeSwimMessage(packet)
    if (!isRefused(message) && message.kind === 'ack') acked.add(message.sender.id)
    if (targets.every(({ node }) => acked.has(node))) complete.resolve()
  })

  // With the oldest incarnation and a poor health score, a ping changes nothing at its receiver.
  const sender = { id: self, incarnation: 0, health: 1 }
  const send = (): void => {
    for (const { node: target, address } of targets.filter(({ node }) => !acked.has(node))) {
      socket.send(address, encodeSwimMessage({ kind: 'ping', seq: 0, target, sender, updates: [] }))
    }
  }

  send()
  const stopResending = clock.every(resendMs, send)
  await withTimeout(clock, timeoutMs, complete.promise, () => {})
  stopResending()
  await socket.close()
  return acked
}
