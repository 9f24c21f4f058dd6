import { Duplex } from 'node:stream'
import { connect, type ConnectionOptions } from 'node:tls'

/** Returns the ClientHello record that `node:tls` sends with these options. */
export function recordHello(options: ConnectionOptions): Promise<Buffer> {
  return new Promise((resolve) => {
    const write = (bytes: Buffer): void => {
      resolve(Buffer.from(bytes))
      setImmediate(() => client.destroy())
    }
    const client = connect({ ...options, socket: new Duplex({ read: () => {}, write }) })
  })
}

/** Splits the content of a handshake record into records of at most `size` bytes. */
export function splitRecord(record: Buffer, size: number): Buffer {
  const records = []
  for (let at = 5; at < record.length; at += size) {
    const part = record.subarray(at, at + size)
    records.push(Buffer.of(22, 3, 1, part.length >> 8, part.length & 255), part)
  }
  return Buffer.concat(records)
}
