import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { dataRemedies } from '#model/remedies.ts'
import { badRequest, toErrorBody } from '#api/server/api-error.ts'
import { toApiError } from '#api/task-sessions/session-server.ts'
import { copyFault } from '#node/copy/programs.ts'

test('a response shows the reason and the hint of a failed copy, and not the fields of the fault', () => {
  const error = copyFault('no space', dataRemedies.freeSpace)
  assert.deepEqual(toErrorBody(error), {
    status: 500,
    code: 'volume/copy-failed',
    what: 'no space',
    hint: 'free some space',
  })
  const { why, hint } = toApiError(error, 'cannot run the command').body
  assert.deepEqual({ why, hint }, { why: 'no space', hint: 'free some space' })
})

test('a response keeps the other details of a fault', () => {
  const error = new MeshError({ code: 'storage/io', path: 'wal', reason: 'EIO' })
  assert.equal(toErrorBody(error)?.what, 'storage/io (path="wal", reason="EIO")')
})

const messageOf = (why: string): string => badRequest('no', why, 'try again').message

test("the message for Docker's clients capitalizes its sentences, but not a name", () => {
  assert.equal(messageOf('the port is closed'), 'no. The port is closed. Try again')
  for (const name of ['n1', 'web-a', 'shop_db', 'db.example.com', 'meshd']) {
    assert.equal(messageOf(`${name} is old`), `no. ${name} is old. Try again`)
  }
})
