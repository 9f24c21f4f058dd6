import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { homedir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { runTranscript, runTranscripts } from './transcripts.ts'

/** etcd's test data is not part of this repository; see `etcd-cases.sh`. */
const provided = join(import.meta.dirname, '../../../shared/etcd-raft-testdata')
const cache = process.env['XDG_CACHE_HOME'] || join(homedir(), '.cache')
const testData = existsSync(provided) ? provided : join(cache, 'meshd/etcd-raft-testdata')
const skip = !existsSync(testData) && "test/conformance/etcd-cases.sh fetches etcd's cases"

for (const folder of ['quorum', 'confchange', 'interaction']) {
  test(`passes all of etcd’s ${folder} cases`, { skip }, () => {
    const results = runTranscripts(join(testData, folder))
    assert.ok(results.length > 0, `no cases in ${folder}`)
    for (const { file, difference } of results) {
      assert.equal(difference, null, `${file}: ${difference}`)
    }
  })
}

test('reports the first line that differs from the transcript', () => {
  const text = 'vote cfg=(1,2) votes=(y,_)\n----\nVotePending\n\nvote\n----\nVoteLost\n'
  const { cases, difference } = runTranscript('made-up.txt', text)
  assert.equal(cases, 2)
  assert.match(difference ?? '', /line 5: vote, output line 1/)
  assert.match(difference ?? '', /expected: VoteLost/)
  assert.match(difference ?? '', /actual: {3}VoteWon/)
})

const differenceOf = (text: string): string | null => runTranscript('made-up.txt', text).difference
const nodes = (options = ''): string => `add-nodes 1 voters=(1) index=2 ${options}\n----\nok\n`

test('reports an unsupported feature in one line, before running any case', () => {
  const wrong = 'raft-state\n----\nno such state\n'
  const unsupported = [
    [nodes('async-storage-writes=true'), 'line 1: asynchronous storage writes: left out here'],
    [
      `${nodes()}\n${wrong}\nprocess-append-thread 1\n----\nok\n`,
      /^line 9: asynchronous .*out here$/,
    ],
    [`${nodes()}\nprocess-apply-thread 1\n----\nok\n`, /^line 5: asynchronous .*out here$/],
    [`${nodes()}\n${wrong}\nforget-leader 1\n----\nok\n`, /^line 9: forget-leader: left out here$/],
  ] as const
  for (const [text, line] of unsupported) {
    if (typeof line === 'string') assert.equal(differenceOf(text), line)
    else assert.match(differenceOf(text) ?? '', line)
  }
})

test('accepts every node option of etcd’s transcripts', () => {
  const options = [
    'async-storage-writes=false',
    'prevote=true checkquorum=true inflight=7',
    'max-committed-size-per-ready=512 disable-conf-change-validation=true',
    'read-only=lease-based checkquorum=true step-down-on-removal=true',
    'content=state learners=(2) no-option-at-all=true',
  ]
  for (const each of options) {
    const elected = '1: StateLeader (Voter) Term:1 Lead:1'
    const campaign = `_breakpoint\n----\nok\n\ncampaign 1\n----\nok\n\nstabilize log-level=none\n----\nok\n`
    assert.equal(
      differenceOf(`${nodes(each)}\n${campaign}\nraft-state\n----\n${elected}\n`),
      null,
      each,
    )
  }
})

const expectOk = (command: string): string => `${command}\n----\nok\n`

test('ignores a snapshot whose configuration lacks the receiver, as etcd does', () => {
  const steps = ['campaign 1', 'stabilize log-level=none', 'add-nodes 1', 'log-level none']
  const sending = ['send-snapshot 1 2', 'stabilize 2', 'log-level info']
  const log = 'raft-log 2\n----\nlog is empty: first index=1, last index=0\n'
  assert.equal(
    differenceOf([nodes(), ...[...steps, ...sending].map(expectOk), log].join('\n')),
    null,
  )
})

test('does not drop the messages that a node sends to itself', () => {
  const log = 'MsgSnap Term:1 Log:0/0\n  Snapshot: Index:3 Term:1 ConfState:'
  const confState = 'Voters:[1] VotersOutgoing:[] Learners:[] LearnersNext:[] AutoLeave:false'
  const sent = `1->1 ${log}${confState}\n`
  const elected = [nodes(), ...['campaign 1', 'stabilize log-level=none'].map(expectOk)]
  const steps = [`send-snapshot 1 1\n----\n${sent}`, 'deliver-msgs drop=(1)\n----\nno messages\n']
  const delivery = `deliver-msgs 1\n----\n${sent}`
  assert.equal(differenceOf([...elected, ...steps, delivery].join('\n')), null)
})

test('compares warnings exactly, and only if the log level includes them', () => {
  const learner = 'add-nodes 1 learners=(1) voters=(2) index=2\n----\nok\n'
  const warned = (text: string): string => `${learner}\ncampaign 1\n----\n${text}\n`
  const warning = 'WARN 1 is unpromotable and can not campaign'
  assert.equal(differenceOf(warned(warning)), null)
  assert.match(differenceOf(warned(`${warning} now`)) ?? '', /expected: WARN .* now\n/)
  assert.match(differenceOf(warned('ok')) ?? '', /actual: {3}WARN/)
  assert.equal(differenceOf(`${expectOk('log-level error')}\n${warned('ok')}`), null)
})
