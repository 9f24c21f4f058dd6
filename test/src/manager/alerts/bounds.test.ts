// The sizes of the stored state and of messages, and text that comes from workers.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { renderMessage } from '#manager/alerts/formats.ts'
import { toNotifyEvent } from '#manager/alerts/message.ts'
import { advanceTimers, maxAlerts, trackAlerts } from '#manager/alerts/tracker.ts'
import type { Condition } from '#manager/health/condition.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import { noAlerts, type AlertState } from '#model/notify/alert.ts'
import { dueEvents } from '#model/notify/delivery.ts'
import type { WebhookFormat } from '#model/notify/receiver.ts'

const nowMs = 1_700_000_000_000

/** Tracks one condition for each id, as if a minute had passed. */
function track(state: AlertState, ids: readonly number[], text = 'text'): AlertState {
  const texts = { subject: text, what: text, why: text, hint: text }
  const conditions = ids.map((id): Condition => {
    return { kind: 'node-down', id: String(id), severity: 'error', ...texts, holdMs: 0 }
  })
  const input = { conditions, elapsedMs: 60_000, nowMs, random: new SeededRandom(state.Seq + 1) }
  return trackAlerts(state, advanceTimers(new Map(), state, input), input)
}

const range = (from: number, to: number): number[] =>
  Array.from({ length: to - from }, (_, at) => from + at)

function render(format: WebhookFormat, state: AlertState) {
  const events = dueEvents(state, 'hook', nowMs + 60_000).map(toNotifyEvent)
  return renderMessage(format, { cluster: 'c', sender: 'n1', events })
}

test('the state of any number of conditions is bounded, and resolved alerts make way', () => {
  const full = track(noAlerts, range(0, 1000), '€'.repeat(5000))
  assert.equal(full.Alerts.length, maxAlerts)
  assert.ok(Buffer.byteLength(JSON.stringify(full)) < 512 * 1024)
  const keys = track(full, range(1, 1000)).Alerts.map(({ Key }) => Key)
  assert.deepEqual([keys[0], keys.at(-1)], ['node-down/1', `node-down/${maxAlerts}`])
})

test('a large burst fits the limits of Discord and ntfy, and says what is left out', () => {
  for (const count of [1, 2, 100]) {
    const state = track(noAlerts, range(0, count), '<€'.repeat(5000))
    const { text } = JSON.parse(render('slack', state).body) as { text: string }
    assert.ok(text.length < 2000 && Buffer.byteLength(render('ntfy', state).body) < 4096)
    const { content } = JSON.parse(render('discord', state).body) as { content: string }
    assert.ok(content.length < 2000)
    assert.equal(/and \d+ more \(100 problems in all\)/.test(text), count === 100)
  }
})

test('a card of many short events fits the 28 KB of Teams', () => {
  for (const count of [40, 70, 100]) {
    assert.ok(render('teams', track(noAlerts, range(0, count))).body.length < 28_000)
  }
})

test('Discord shows a name with underscores as it is, and a command as code', () => {
  const state = track(noAlerts, [0], 'my_shop_db [a](b) `meshctl service ps my_shop_db`')
  const { content } = JSON.parse(render('discord', state).body) as { content: string }
  assert.ok(content.startsWith('My\\_shop\\_db \\[a\\](b) `meshctl service ps my_shop_db` '))
})

test("Slack's format leaves a name with @ as it can be copied", () => {
  const { body } = render('slack', track(noAlerts, [0], 'see `web@file`, a@everyone'))
  assert.ok(body.includes('`web@file`') && !body.includes('@everyone'))
})

test('a text cannot mention a channel, make a link or add a header field', () => {
  const state = track(noAlerts, [0], '<!channel> @all\r\nClick: é')
  assert.doesNotMatch(render('slack', state).body, /[<>]|@all/)
  assert.partialDeepStrictEqual(render('ntfy', state).headers, {
    title: '<!channel> @all Click: ?',
    priority: 'high',
  })
})

test('an event from a clock that was ahead is not waited for', () => {
  const state = track(noAlerts, [0])
  assert.equal(dueEvents(state, 'hook', nowMs).length, 0)
  assert.equal(dueEvents(state, 'hook', nowMs - 3_600_000).length, 1)
})
