import assert from 'node:assert/strict'
import { afterEach, beforeEach, test } from 'node:test'
import { eventually } from '../../../support/eventually.ts'
import { freePort } from '../test-tasks.ts'
import { get, ok, say, statusOf } from './raw-task.ts'
import { TestEntrance } from './test-listener.ts'

let entrance: TestEntrance

beforeEach(async () => {
  entrance = await TestEntrance.open()
})

afterEach(() => entrance.close())

test('ejects a task that fails fast instead of preferring it', async () => {
  const answer = 'HTTP/1.1 500 Internal Server Error\r\nContent-Length: 0\r\n\r\n'
  const broken = await entrance.tasks.serve((socket) =>
    socket.on('data', () => socket.write(answer)),
  )
  const good = await entrance.tasks.serve((socket) =>
    socket.on('data', () => setTimeout(() => socket.write(ok), 20)),
  )
  entrance.route({ broken, good })
  let failed = 0
  for (let at = 0; at < 60; at++) if (statusOf(await say(entrance, get())) === 500) failed += 1
  assert.ok(failed < 20, `${failed} of 60`)
  entrance.route({ broken })
  assert.equal(
    statusOf(await say(entrance, get())),
    500,
    'the only task is used although it is ejected',
  )
})

test('serves a request that arrived while the only task was restarting', async () => {
  const port = await freePort()
  entrance.route({ a: `127.0.0.1:${port}` })
  const answer = say(entrance, get())
  await eventually(() => assert.equal(entrance.upstream.counters.ejections, 1))
  await entrance.tasks.serve((socket) => socket.on('data', () => socket.write(ok)), port)
  assert.equal(statusOf(await answer), 200)
})
