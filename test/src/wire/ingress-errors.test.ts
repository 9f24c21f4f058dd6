import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ingressErrorsSchema } from '#wire/ingress-counts.ts'
import { ErrorTable } from '#wire/ingress-errors.ts'

const error = {
  Status: '502',
  Reason: 'r',
  Target: 'web:80',
  Detail: '',
  Client: '::1',
  Count: 1,
  LastAtMs: 1,
}

test('a scanner displaces no other reason, and no count is lost between two tables', () => {
  const worker = new ErrorTable()
  const daemon = new ErrorTable()
  for (const round of [1, 2]) {
    worker.add({ ...error, LastAtMs: round })
    for (let at = 0; at < 100; at++) {
      worker.add({ ...error, Status: '404', Target: `${round}-${at}` })
    }
    for (const row of worker.take().errors ?? []) daemon.add(row)
  }
  assert.deepEqual(worker.take(), {})
  const [first, ...scans] = daemon.rows
  assert.deepEqual(first, { ...error, Count: 2, LastAtMs: 2 })
  assert.equal(scans.length, 9)
  assert.deepEqual(
    scans.slice(-2).map(({ Target, Count }) => `${Target} ${Count}`),
    ['2-99 1', '(others) 192'],
  )
})

test('a full table passes the schema, which shortens texts and removes controls and advice', () => {
  const table = new ErrorTable()
  const Detail = 'a\n(try: b)'.padEnd(300, 'x')
  for (let at = 0; at < 3000; at++) {
    table.add({ ...error, Reason: `${at % 200}`, Target: `${at}`, Detail })
  }
  assert.equal(ingressErrorsSchema.parse(table.rows)[0]?.Detail, 'a (quoted: b)'.padEnd(256, 'x'))
})
