import assert from 'node:assert/strict'
import { test } from 'node:test'
import { EditableFields } from '#ingress/http/message/editable-fields.ts'
import { ListUpdater } from '#ingress/middleware/crowdsec/list-updater.ts'
import type { SubrequestSender } from '#ingress/middleware/middleware-step.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { stepsOf } from './steps-of.ts'

/** Fetches a list, and returns after how many seconds of `fault` all clients are refused. */
function secondsUntilClosed(fault: 'no response' | 500, isExpected: boolean): number {
  const options = {
    enabled: true,
    crowdsecMode: 'stream',
    crowdsecLapiKey: 'k',
    updateIntervalSeconds: 1,
  }
  const [config] = stepsOf({ plugin: { bouncer: options } })
  assert.equal(config?.kind, 'crowdsec')

  const clock = new FakeClock()
  let answer: typeof fault | 200 = 200
  const send: SubrequestSender = (subrequest, request) => ({
    wait(onResult) {
      if (answer === 'no response') return onResult(subrequest.decideFailure?.(answer) ?? null)
      if (answer === 200) subrequest.onData?.('null')
      onResult(
        subrequest.decide({ status: answer, fields: new EditableFields(), body: '' }, request),
      )
    },
    cancel() {},
  })
  const state = { isClosed: false }
  const updater = new ListUpdater(config, undefined, {
    clock,
    send,
    onUpdate: ({ isClosed }) => (state.isClosed = isClosed),
    onParsed() {},
    isExpected: () => isExpected,
  })
  clock.advance(500)

  answer = fault
  let seconds = 0
  for (; !state.isClosed && seconds < 100; seconds++) clock.advance(1000)
  updater.stop()
  return seconds
}

test("the last list holds while CrowdSec's task restarts, but not if it is stopped or answers an error", () => {
  assert.equal(secondsUntilClosed('no response', true), 31)
  assert.equal(secondsUntilClosed('no response', false), 1)
  assert.equal(secondsUntilClosed(500, true), 1)
})
