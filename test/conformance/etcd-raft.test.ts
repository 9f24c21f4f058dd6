import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { runTranscript, runTranscripts } from './transcripts.ts'

/** The cases are other people's: they lie beside the checkout, and nothing of them is kept in it. */
const shared = join(import.meta.dirname, '../../../shared/etcd-raft-testdata')
const skip = !existsSync(shared) && `no etcd-raft-testdata in ../shared beside the checkout`

for (const folder of ['quorum', 'confchange', 'interaction']) {
  test(`every ${folder} case of etcd's Raft comes out as written there`, { skip }, () => {
    const results = runTranscripts(join(shared, folder))
    assert.ok(results.length > 0, `no cases in ${folder}`)
    for (const { file, difference } of results) {
      assert.equal(difference, null, `${file}: ${difference}`)
    }
  })
}

test('a transcript that says something else is told by its first different line', () => {
  const text = 'vote cfg=(1,2) votes=(y,_)\n----\nVotePending\n\nvote\n----\nVoteLost\n'
  const { cases, difference } = runTranscript('made-up.txt', text)
  assert.equal(cases, 2)
  assert.match(difference ?? '', /line 5: vote, output line 1/)
  assert.match(difference ?? '', /expected: VoteLost/)
  assert.match(difference ?? '', /actual: {3}VoteWon/)
})

const told = (text: string): string | null => runTranscript('made-up.txt', text).difference
const nodes = (options = ''): string => `add-nodes 1 voters=(1) index=2 ${options}\n----\nok\n`

test('what is left out fails with one line that names it, before anything is run', () => {
  const wrong = 'raft-state\n----\nno such state\n'
  const leftOut = [
    [nodes('async-storage-writes=true'), 'line 1: asynchronous storage writes: left out here'],
    [
      `${nodes()}\n${wrong}\nprocess-append-thread 1\n----\nok\n`,
      /^line 9: asynchronous .*out here$/,
    ],
    [`${nodes()}\nprocess-apply-thread 1\n----\nok\n`, /^line 5: asynchronous .*out here$/],
    [`${nodes()}\n${wrong}\nforget-leader 1\n----\nok\n`, /^line 9: forget-leader: left out here$/],
  ] as const
  for (const [text, line] of leftOut) {
    if (typeof line === 'string') assert.equal(told(text), line)
    else assert.match(told(text) ?? '', line)
  }
})

test('other transcripts of that format run, with every option that etcd gives nodes', () => {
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
    assert.equal(told(`${nodes(each)}\n${campaign}\nraft-state\n----\n${elected}\n`), null, each)
  }
})

const silent = (command: string): string => `${command}\n----\nok\n`

test('a snapshot that does not name its receiver is ignored there, as etcd does', () => {
  const steps = ['campaign 1', 'stabilize log-level=none', 'add-nodes 1', 'log-level none']
  const sending = ['send-snapshot 1 2', 'stabilize 2', 'log-level info']
  const log = 'raft-log 2\n----\nlog is empty: first index=1, last index=0\n'
  assert.equal(told([nodes(), ...[...steps, ...sending].map(silent), log].join('\n')), null)
})

test('what a node tells itself is not dropped with what others tell it', () => {
  const log = 'MsgSnap Term:1 Log:0/0\n  Snapshot: Index:3 Term:1 ConfState:'
  const confState = 'Voters:[1] VotersOutgoing:[] Learners:[] LearnersNext:[] AutoLeave:false'
  const sent = `1->1 ${log}${confState}\n`
  const elected = [nodes(), ...['campaign 1', 'stabilize log-level=none'].map(silent)]
  const steps = [`send-snapshot 1 1\n----\n${sent}`, 'deliver-msgs drop=(1)\n----\nno messages\n']
  const delivery = `deliver-msgs 1\n----\n${sent}`
  assert.equal(told([...elected, ...steps, delivery].join('\n')), null)
})

test('a warning is compared, word for word and only where it is to be written', () => {
  const learner = 'add-nodes 1 learners=(1) voters=(2) index=2\n----\nok\n'
  const warned = (text: string): string => `${learner}\ncampaign 1\n----\n${text}\n`
  const warning = 'WARN 1 is unpromotable and can not campaign'
  assert.equal(told(warned(warning)), null)
  assert.match(told(warned(`${warning} now`)) ?? '', /expected: WARN .* now\n/)
  assert.match(told(warned('ok')) ?? '', /actual: {3}WARN/)
  assert.equal(told(`${silent('log-level error')}\n${warned('ok')}`), null)
})
