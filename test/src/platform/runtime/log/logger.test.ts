import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import type { LogFields } from '#mesh/base/log.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { createLog, type LoggerOptions } from '#platform/runtime/log/logger.ts'
import { lineFormatter } from '#platform/runtime/log/pretty-line.ts'

/** Logs one message and returns the line that was written to standard error. */
function captureLine(
  t: TestContext,
  fields: LogFields,
  options: Partial<LoggerOptions> = {},
): string {
  const write = t.mock.method(process.stderr, 'write', () => true)
  createLog({ format: 'json', level: 'info', name: 'n1', ...options }).info(fields, 'message')
  write.mock.restore()
  return String(write.mock.calls[0]?.arguments[0])
}

test('secret fields are redacted at any depth and in any spelling', (t) => {
  const names = `token unlockKey CaKeyPem tls_key_pem GossipKeys JoinTokens joinSecrets PASSWORD
    privateKey SigningCAKey RegistryAuth x-registry-auth Authorization Env`.split(/\s+/)
  for (const name of names) {
    const secret = { [name]: 'hunter2' }
    const cause = new MeshError({ code: 'storage/io', detail: { deep: secret } })
    const error = Object.assign(new Error('failed'), { fault: cause.fault })
    for (const fields of [secret, { a: { b: { c: [secret] } } }, { err: error }, { error }]) {
      const line = captureLine(t, fields)
      assert.doesNotMatch(line, /hunter2/, name)
      assert.match(line, /\[Redacted\]/)
    }
  }
})

test('tokens, private keys and bytes are redacted under any name', (t) => {
  const key = '-----BEGIN EC PRIVATE KEY-----\nhunter2\n-----END EC PRIVATE KEY-----'
  const err = new Error('bad SWMKEY-1-a+/hunter2')
  const fields = { key, err, line: 'SWMTKN-1-abc-hunter2@10.0.0.1', raw: Buffer.from([77, 77]) }
  const line = captureLine(t, fields)
  assert.doesNotMatch(line, /hunter2|77,77/)
  assert.match(line, /\[Redacted\]@10\.0\.0\.1/)
})

test('harmless fields, errors and cycles are logged', (t) => {
  const harmless = { key: 'task/abc', publicKey: 'p', secretName: 'db', authorities: 2 }
  const cycle: Record<string, unknown> = {}
  cycle['self'] = cycle
  const line = captureLine(t, { harmless, cycle, err: new TypeError('broken') })
  const parsed = JSON.parse(line) as { harmless: object; err: Record<string, string> }
  assert.deepEqual(parsed.harmless, harmless)
  assert.deepEqual([parsed.err['type'], parsed.err['message']], ['TypeError', 'broken'])
})

test("ids get their names, and a field `node` does not hide the logging node's name", (t) => {
  const task = 't'.repeat(25)
  const node = 'n'.repeat(25)
  const unknown = 'u'.repeat(25)
  const nameOf = (id: string): string | undefined => ({ [task]: 'web.1', [node]: 'n2' })[id]
  const fields = { task, node, unknown }
  const { time: _, ...json } = JSON.parse(captureLine(t, fields, { nameOf })) as LogFields
  const names = { hostname: 'n1', taskName: 'web.1', nodeName: 'n2' }
  assert.deepEqual(json, { level: 30, msg: 'message', ...fields, ...names })
  assert.match(
    captureLine(t, fields, { nameOf, format: 'pretty' }),
    / n1 message task=web\.1\(t{12}\) node=n2\(n{12}\) unknown=u{25}\n$/,
  )
})

test('a line for the journal starts with its priority, and has no time or node', () => {
  const entry = {
    level: 40,
    time: 0,
    hostname: 'n1',
    area: 'ingress',
    port: 80,
    msg: 'port is taken',
  }
  const line = `${JSON.stringify(entry)}\n`
  assert.equal(lineFormatter('pretty', true)(line), '<4>ingress port is taken port=80\n')
  assert.equal(lineFormatter('json', true)(line), `<4>${line}`)
  assert.equal(lineFormatter('json', false)(line), line)
})

test('a line of text does not repeat the area with which its message begins', () => {
  for (const [area, msg, text] of [
    ['backup', 'backup run ended', 'backup run ended'],
    ['volumes', 'volume moved', 'volume moved'],
    ['ca', 'cannot sign', 'ca cannot sign'],
  ]) {
    const line = JSON.stringify({ level: 30, area, msg })
    assert.equal(lineFormatter('pretty', true)(line), `<6>${text}\n`)
  }
})
