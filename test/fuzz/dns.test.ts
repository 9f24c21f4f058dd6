// Fuzzes what the DNS server reads from containers and from upstream servers.

import assert from 'node:assert/strict'
import { Readable } from 'node:stream'
import { test } from 'node:test'
import dnsPacket from 'dns-packet'
import {
  decodeQuery,
  encodeResponse,
  frameMessage,
  headerBytes,
  isResponseTo,
  rcodes,
  readMessages,
} from '#ingress/dns/dns-message.ts'
import { DnsZone } from '#ingress/dns/dns-zone.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import { clients, encodeQuery, tableWithTasks } from '../src/ingress/dns/dns-fixture.ts'
import { mutate } from '../support/fuzz-mutations.ts'
import { chunked, fuzzTest, withFuzzSeeds } from '../support/fuzz.ts'

const zone = new DnsZone(tableWithTasks(40))
const client = zone.clientAt(clients[0]) ?? assert.fail()
const cookie = { udpPayloadSize: 600, options: [{ code: 10, data: Buffer.alloc(8) }] }
const corpus = [
  encodeQuery('api'),
  encodeQuery('tasks.api.net', 'A', cookie),
  encodeQuery('TASKS.api', 'AAAA', { udpPayloadSize: 4096 }),
  encodeQuery('3.1.53.127.in-addr.arpa', 'PTR'),
  encodeQuery(Array.from({ length: 4 }, () => 'x'.repeat(62)).join('.'), 'TXT'),
]

test('any query gets no response or a well-formed one that the client accepts', (t) =>
  fuzzTest(t, {
    name: 'DNS queries',
    corpus,
    decode(input) {
      const bytes = Buffer.from(input)
      const decoded = decodeQuery(bytes)
      if (decoded.kind === 'malformed') {
        if (decoded.response === null) return false
        assert.ok(decoded.response.length <= bytes.length, 'an error does not amplify')
        assert.equal(dnsPacket.decode(decoded.response).type, 'response')
        return false
      }
      const { query } = decoded
      const records = zone.resolve(client, query.name, query.type)
      const result =
        records.kind === 'records' ? { rcode: rcodes.noError, records } : { rcode: rcodes.nxDomain }
      const response = encodeResponse(query, result, query.maxUdpBytes)
      assert.ok(response.length <= query.maxUdpBytes)
      assert.ok(isResponseTo(response, query, bytes.readUInt16BE(0)))
      assert.deepEqual(dnsPacket.decode(response).questions, dnsPacket.decode(bytes).questions)
      return true
    },
  }))

test('an upstream response counts only with the id and the name of the query', (t) => {
  const decoded = decodeQuery(encodeQuery('example.com'))
  assert.ok(decoded.kind === 'query')
  const { query } = decoded
  const records = { kind: 'records', type: 'A', data: ['1.2.3.4'], ttlSeconds: 1 } as const
  return fuzzTest(t, {
    name: 'DNS responses',
    corpus: [encodeResponse(query, { rcode: rcodes.noError, records }, 512)],
    decode(input) {
      const bytes = Buffer.from(input)
      if (!isResponseTo(bytes, query, 7)) return false
      assert.equal(bytes.readUInt16BE(0), 7)
      const name = bytes.toString('latin1', headerBytes, query.sectionEnd - 4).toLowerCase()
      assert.ok(bytes.readUInt16BE(4) === 0 || name === '\x07example\x03com\0')
      return true
    },
  })
})

const read = (chunks: readonly Uint8Array[]): Promise<Buffer[]> =>
  Array.fromAsync(readMessages(Readable.from(chunks.map((it) => Buffer.from(it)))))

test('a TCP stream gives the same messages however it is split', () =>
  withFuzzSeeds('DNS streams', async (inputs, seed) => {
    const random = new SeededRandom(seed)
    const streams = [Buffer.concat(corpus.map(frameMessage))]
    assert.deepEqual(await read(streams), corpus)
    for (let count = 0; count < inputs / 10; count++) {
      const stream = mutate(streams, random)
      assert.deepEqual(await read(chunked(stream, random)), await read([stream]))
    }
  }))
