import assert from 'node:assert/strict'
import { test } from 'node:test'
import { maxClientHelloBytes, parseClientHello } from '#ingress/entry-point/client-hello.ts'
import { fuzzTest } from '#test/support/fuzz.ts'
import { recordHello, splitRecord } from './record-hello.ts'

const protocols = ['h2', 'http/1.1']
const hello = await recordHello({ servername: 'App.Test.', ALPNProtocols: protocols })
const bareHello = await recordHello({ maxVersion: 'TLSv1.2' })
const expected = { kind: 'hello', serverName: 'app.test', protocols }

test('reads the server name in lower case, and the protocols in order', () => {
  assert.deepEqual(parseClientHello(hello), expected)
  assert.deepEqual(parseClientHello(bareHello), { kind: 'hello', serverName: '', protocols: [] })
})

test('reads a message that spans records, and ignores what follows it', () => {
  for (const size of [17, 500]) {
    const bytes = Buffer.concat([splitRecord(hello, size), Buffer.from('early data')])
    assert.deepEqual(parseClientHello(bytes), expected)
  }
})

test('asks for more bytes at every prefix, and never for more than the message has', () => {
  const bytes = splitRecord(hello, 500)
  for (let length = 0; length < bytes.length; length++) {
    const result = parseClientHello(bytes.subarray(0, length))
    assert.ok(result.kind === 'incomplete')
    assert.ok(result.neededBytes > length && result.neededBytes <= bytes.length)
  }
})

test('rejects a message beyond its limits without waiting for the rest', () => {
  const announced = Buffer.of(22, 3, 1, 0, 4, 1, 1, 0, 0)
  assert.deepEqual(parseClientHello(announced), { kind: 'invalid', reason: 'too large' })
  const result = parseClientHello(splitRecord(hello, 2))
  assert.deepEqual(result, { kind: 'invalid', reason: 'too many records' })
})

test('rejects a server name with a control character', () => {
  const bytes = Buffer.from(hello)
  bytes[bytes.indexOf('App.Test')] = 10
  assert.deepEqual(parseClientHello(bytes), { kind: 'invalid', reason: 'invalid server name' })
})

test('fuzz: the ClientHello parser', (t) =>
  fuzzTest(t, {
    name: 'ClientHello',
    corpus: [hello, bareHello, splitRecord(bareHello, 30)],
    // Most mutations break a length, so these change single bytes only.
    make: (random) => {
      const bytes = Buffer.from(random.below(2) === 0 ? hello : bareHello)
      for (let left = 1 + random.below(3); left > 0; left--) {
        bytes[random.below(Math.min(bytes.length, 300))] = random.below(256)
      }
      return bytes
    },
    decode: (bytes, random) => {
      const result = parseClientHello(bytes)
      if (result.kind === 'incomplete') {
        assert.ok(result.neededBytes > bytes.length && result.neededBytes <= maxClientHelloBytes)
      }
      if (result.kind !== 'hello') return false
      assert.match(result.serverName, /^[!-@[-~]{0,255}$/)
      // The result does not depend on how the bytes arrive.
      const earlier = parseClientHello(bytes.subarray(0, random.below(bytes.length)))
      if (earlier.kind !== 'incomplete') assert.deepEqual(earlier, result)
      return true
    },
  }))
