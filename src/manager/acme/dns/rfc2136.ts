// Dynamic updates (RFC 2136) that are signed with TSIG (RFC 8945), over TCP. dns-packet can encode
// neither the class NONE nor TSIG, so the update is written here.
import { createHmac, randomInt } from 'node:crypto'
import { connect } from 'node:net'
import dnsPacket from 'dns-packet'
import { parseHostPort } from '#mesh/base/host-port.ts'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import { deadline } from '#platform/runtime/deadline.ts'
import { orderError } from '../http-call.ts'
import {
  enclosingNames,
  recordTtlSeconds,
  type DnsCallContext,
  type DnsProvider,
} from './dns-provider.ts'

const timeoutMs = 10_000
const fudgeSeconds = 300
const updateOpcode = 5
const types = { soa: 6, txt: 16, tsig: 250 }
const classes = { internet: 1, none: 254, any: 255 }
const keyPattern = /^(?:hmac-(sha(?:1|224|256|384|512)):)?([\w.-]{1,253}):([A-Za-z\d+/]+=*)$/i

const responseCodes: Readonly<Record<number, string>> = {
  1: 'FORMERR',
  2: 'SERVFAIL',
  4: 'NOTIMP; it does not support updates',
  5: 'REFUSED; check that the key may update this zone',
  9: "NOTAUTH; check the TSIG key, its permissions and the leader's clock",
  10: 'NOTZONE',
}

interface TsigKey {
  readonly hash: string
  readonly name: string
  readonly secret: Buffer
}

/**
 * Creates a DNS provider that updates the zone on its primary name server. The signature of a
 * response is not verified: a forged success gains nothing, because the record is looked up
 * afterwards.
 *
 * @param server - `HOST[:PORT]`.
 * @param credentials - `[ALGORITHM:]NAME:SECRET` as for `nsupdate -y`. The default is hmac-sha256.
 * @throws MeshError `acme/failed` if the credentials have another format.
 */
export function rfc2136Provider(
  server: string,
  credentials: string,
  context: DnsCallContext,
): DnsProvider {
  const [, hash = 'sha256', name, secret] = keyPattern.exec(credentials) ?? []
  if (name === undefined || secret === undefined) {
    const message = 'the secret is not a TSIG key; write it as hmac-sha256:KEY_NAME:BASE64_SECRET'
    throw orderError('rejected', message)
  }
  const key = { hash: hash.toLowerCase(), name, secret: Buffer.from(secret, 'base64') }

  const update = async (fqdn: string, value: string, recordClass: number, ttl: number) => {
    const zone = await findZone(server, fqdn, context)
    const text = Buffer.concat([Buffer.of(value.length), Buffer.from(value)])
    const message = Buffer.concat([
      words(randomInt(0x10000), updateOpcode << 11, 1, 0, 1, 0),
      encodeName(zone),
      words(types.soa, classes.internet),
      encodeRecord(fqdn, [types.txt, recordClass, 0, ttl], text),
    ])

    const response = await exchange(
      server,
      signMessage(message, key, context.clock.nowMs()),
      context,
    )
    const code = (response[3] ?? 1) & 0xf
    if (code === 0) return
    const why = responseCodes[code] ?? `response code ${code}`
    throw orderError('rejected', `${server} did not update the zone ${zone}: ${why}`)
  }

  return {
    present: (fqdn, value) => update(fqdn, value, classes.internet, recordTtlSeconds),
    // The class NONE deletes one record of a set (RFC 2136 §2.5.4).
    cleanUp: (fqdn, value) => update(fqdn, value, classes.none, 0),
  }
}

/**
 * Asks the server which zone holds `fqdn`. An authoritative server names the zone in its SOA
 * record, also if the name does not exist. For a name that a CNAME matches, it may send only that
 * CNAME, so the parents are asked in turn.
 */
async function findZone(server: string, fqdn: string, context: DnsCallContext): Promise<string> {
  const candidates = enclosingNames(fqdn)
  for (const name of candidates) {
    const query = dnsPacket.encode({ id: randomInt(0x10000), questions: [{ type: 'SOA', name }] })
    const { answers = [], authorities = [] } = dnsPacket.decode(
      await exchange(server, query, context),
    )
    // The SOA beside a CNAME is that of its target.
    if (answers.some(({ type }) => type === 'CNAME')) continue

    const zone = [...answers, ...authorities].find(
      (record) => record.type === 'SOA' && candidates.includes(record.name.toLowerCase()),
    )
    if (zone === undefined) break
    return zone.name
  }
  throw orderError('rejected', `${server} is not authoritative for ${fqdn}`)
}

/** Appends the TSIG record (RFC 8945 §4.2). Its MAC covers the message and §4.3.3's variables. */
function signMessage(message: Buffer, { hash, name, secret }: TsigKey, nowMs: number): Buffer {
  const time = Buffer.alloc(6)
  time.writeUIntBE(Math.floor(nowMs / 1000), 0, 6)
  const timers = Buffer.concat([encodeName(`hmac-${hash}`), time, words(fudgeSeconds)])
  const noError = words(0, 0)
  const mac = createHmac(hash, secret)
    .update(Buffer.concat([message, encodeName(name), words(classes.any, 0, 0), timers, noError]))
    .digest()
  const data = Buffer.concat([timers, words(mac.length), mac, message.subarray(0, 2), noError])
  const signed = Buffer.concat([message, encodeRecord(name, [types.tsig, classes.any, 0, 0], data)])
  const additionalCountAt = 10
  signed.writeUInt16BE(1, additionalCountAt)
  return signed
}

/**
 * Encodes a DNS resource record.
 *
 * @param fields - The type, the class, and the two halves of the TTL.
 */
const encodeRecord = (name: string, fields: readonly number[], data: Buffer): Buffer =>
  Buffer.concat([encodeName(name), words(...fields, data.length), data])

/** Encodes a DNS name in its canonical wire form: lower case and without compression. */
function encodeName(name: string): Buffer {
  const labels = [...name.toLowerCase().split('.').filter(Boolean), '']
  return Buffer.concat(labels.flatMap((label) => [Buffer.of(label.length), Buffer.from(label)]))
}

const words = (...values: number[]): Buffer =>
  Buffer.from(values.flatMap((value) => [value >> 8, value & 0xff]))

/** Sends one message and reads one, each after its length (RFC 1035 §4.2.2). */
async function exchange(
  server: string,
  message: Buffer,
  { clock, signal }: DnsCallContext,
): Promise<Buffer> {
  using limit = deadline(clock, timeoutMs, signal)
  const address = parseHostPort(server) ?? { host: server, port: 53 }
  const socket = connect({ ...address, signal: limit.signal })
  try {
    socket.write(Buffer.concat([words(message.length), message]))
    let received = Buffer.alloc(0)
    for await (const chunk of socket as AsyncIterable<Buffer>) {
      received = Buffer.concat([received, chunk])
      if (received.length >= 2 && received.length - 2 >= received.readUInt16BE()) {
        return received.subarray(2)
      }
    }
    throw new Error('it closed the connection')
  } catch (error) {
    const why = limit.isExpired ? `no response in ${timeoutMs / 1000} s` : errorMessage(error)
    throw orderError('unavailable', `the request to the name server ${server} failed: ${why}`)
  } finally {
    socket.destroy()
  }
}
