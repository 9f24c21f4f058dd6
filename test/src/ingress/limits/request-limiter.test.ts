import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { NodeLoad } from '#ingress/limits/node-load.ts'
import type { LimitPermit, RequestPriority } from '#ingress/limits/request-limiter.ts'
import { SharedCounts } from '#ingress/limits/shared-counts.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { testCapacity, testLoad } from '../test-load.ts'

/** A node with two threads, and a service with a limit of `max`. It has room for 100 pending requests. */
function openNode(max: number) {
  const clock = new FakeClock()
  const memories = [SharedCounts.allocateMemory(), SharedCounts.allocateMemory()]
  const deferred: (() => void)[] = []
  const deps = { clock, defer: (action: () => void) => void deferred.push(action) }
  const thread = (index: number): NodeLoad =>
    testLoad({ ...testCapacity, units: 800 }, new SharedCounts(memories, index, 7), deps)

  const sent: string[] = []
  const refused: string[] = []
  const active: LimitPermit[] = []

  /** Starts a request, as a connector does. */
  function send(load: NodeLoad, name: string, priority: RequestPriority = 'new', service = 'web') {
    let isPending = false
    const leaveQueue = (): void => {
      if (isPending) load.releasePending(service)
      isPending = false
    }
    const retry = (): void => {
      if (permit.tryActivate(max)) {
        leaveQueue()
        sent.push(name)
        active.push(permit)
      } else {
        permit.wait()
        isPending ||= load.takePending(service, name)
        assert.ok(isPending, `the queue has no room for ${name}`)
      }
    }
    const refuse = (): void => {
      leaveQueue()
      refused.push(name)
      permit.release()
    }
    const permit = load.requestLimiter.createPermit(service, priority, { retry, refuse })
    retry()
    return permit
  }

  /** The task answers its oldest request, and one round passes. */
  function answer(): void {
    active.shift()?.release()
    for (const action of deferred.splice(0)) action()
    clock.advance(10)
  }

  return { clock, one: thread(0), two: thread(1), sent, refused, send, answer }
}

test('the threads share the limit of a service, and other services have their own', () => {
  const { one, two, sent, send, answer } = openNode(2)
  send(one, 'a')
  send(two, 'b')
  send(two, 'c')
  send(one, 'other', 'new', 'shop')
  assert.deepEqual(sent, ['a', 'b', 'other'])

  answer()
  assert.deepEqual(sent, ['a', 'b', 'other', 'c'])
})

test('returning visitors go first, then the newest, and a request that has left gets no turn', () => {
  const { one, sent, send, answer } = openNode(1)
  send(one, 'first')
  send(one, 'old crawler')
  send(one, 'old user', 'returning')
  send(one, 'gone', 'returning').release()
  send(one, 'new user', 'returning')
  send(one, 'new crawler')

  for (let turn = 0; turn < 6; turn++) answer()
  assert.deepEqual(sent, ['first', 'new user', 'old user', 'new crawler', 'old crawler'])
})

test('a crawler that arrives just after a response does not overtake a returning visitor', () => {
  const { one, two, sent, send, answer } = openNode(1)
  const first = send(one, 'first')
  send(one, 'user', 'returning')

  first.release()
  send(one, 'crawler')
  send(two, 'crawler of the other thread')
  answer()
  assert.deepEqual(sent, ['first', 'user'])
})

test("a returning visitor goes before the crawlers of another thread, however long they've waited", () => {
  const { clock, one, two, sent, send, answer } = openNode(1)
  for (const name of ['first', 'crawler']) send(one, name)
  clock.advance(9000)
  send(two, 'user', 'returning')

  answer()
  assert.deepEqual(sent, ['first', 'user'])
})

for (const responseMs of [10, 1000]) {
  test(`a busy thread does not starve another, with responses after ${responseMs} ms`, () => {
    const { clock, one, two, sent, send, answer } = openNode(1)
    for (let count = 0; count < 40; count++) send(one, 'one')
    for (let count = 0; count < 40; count++) send(two, 'two')

    for (let turn = 0; turn < 40; turn++) {
      clock.advance(responseMs - 10)
      answer()
    }
    assert.equal(sent.length, 41)
    assert.doesNotMatch(sent.join(' '), /(one ){10}|(two ){10}/)
  })
}

test('a nearly full queue sheds its oldest crawlers, and so keeps room for returning visitors', () => {
  const { clock, one, refused, send } = openNode(1)
  send(one, 'first')
  send(one, 'early user', 'returning')
  for (let count = 0; count < 200; count++) {
    send(one, `crawler ${count}`)
    if (count % 5 === 4) clock.advance(10)
  }
  send(one, 'late user', 'returning')

  const oldest = Array.from({ length: 111 }, (_, count) => `crawler ${count}`)
  assert.deepEqual(refused, oldest)
})
