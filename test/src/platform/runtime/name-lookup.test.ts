import assert from 'node:assert/strict'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { test } from 'node:test'
import { nameCopiesVariable } from '#platform/kernel/confinement.ts'
import { readablePathOf, resolveWith } from '#platform/runtime/name-lookup.ts'

test('a name is looked up in the hosts, and then in DNS with the search list', async (t) => {
  const server = createSocket('udp4')
  t.after(() => server.close())
  const known = Buffer.from('\x02db\x04corp\x04test\0\0\x01\0\x01', 'latin1')
  const record = Buffer.from([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 9, 0, 4, 192, 0, 2, 7])
  server.on('message', (query, from) => {
    const requested = query.subarray(12, query.indexOf(0, 12) + 5)
    const answers = requested.equals(known) ? [record] : []
    const header = Buffer.from([0x81, 0x80, 0, 1, 0, answers.length, 0, 0, 0, 0])
    server.send([query.subarray(0, 2), header, requested, ...answers], from.port, from.address)
  })
  await once(server.bind(0, '127.0.0.1'), 'listening')
  const files = {
    hosts: '192.0.2.1\tnas NAS.lan # db\n#192.0.2.2 db\n2001:db8::1 nas',
    resolvConf:
      'search lan corp.test\nnameserver dns.lan\nnameserver 10.0.0\nnameserver 127.0.0.1\nnameserver fe80::1%lo\n',
  }
  const { port } = server.address()
  assert.deepEqual(await resolveWith('nas', files, port), ['192.0.2.1', '2001:db8::1'])
  assert.deepEqual(await resolveWith('nas.LAN', files, port), ['192.0.2.1'])
  assert.deepEqual(await resolveWith('db', files, port), ['192.0.2.7'])
  assert.deepEqual(await resolveWith('db.corp.test', files, port), ['192.0.2.7'])
  await assert.rejects(resolveWith('other', files, port), /no address/)
})

test("the daemon's copy is read only if the original cannot be", (t) => {
  assert.equal(readablePathOf('/missing/hosts'), '/missing/hosts')
  process.env[nameCopiesVariable] = '/copies'
  t.after(() => delete process.env[nameCopiesVariable])
  assert.equal(readablePathOf('/missing/hosts'), '/copies/hosts')
  assert.equal(readablePathOf(import.meta.filename), import.meta.filename)
})
