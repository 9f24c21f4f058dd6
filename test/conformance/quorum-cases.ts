import {
  jointCommitted,
  jointIds,
  jointVote,
  majorityCommitted,
  majorityVote,
  type AckedIndex,
  type JointVoters,
} from '#mesh/raft/tracker/quorum.ts'
import type { RaftId } from '#mesh/raft/types.ts'
import type { Case } from './data-driven.ts'

/** Runs a `committed` or `vote` case, for a joint quorum if `cfgj` is given. */
export function runQuorumCase(testCase: Case): string {
  const incoming = readIds(testCase, 'cfg')
  const outgoing = readIds(testCase, 'cfgj')
  const isJoint = testCase.args.some(({ key }) => key === 'cfgj')
  const voters = { incoming: new Set(incoming), outgoing: new Set(outgoing) }
  const inputs = assignInputs(testCase, [...incoming, ...outgoing])
  if (typeof inputs === 'string') return inputs
  return testCase.command === 'committed'
    ? runCommitted(voters, isJoint, inputs)
    : runVote(voters, isJoint, inputs)
}

function readIds({ args }: Case, key: string): RaftId[] {
  const values = args.find((arg) => arg.key === key)?.values ?? []
  return values.filter((value) => value !== 'zero').map(Number)
}

/** Assigns the listed indexes or votes to the voters in order of appearance. `_` means none. */
function assignInputs({ args }: Case, ids: readonly RaftId[]): Map<RaftId, string> | string {
  const inputs = args.find(({ key }) => key === 'idx' || key === 'votes')?.values ?? []
  const voters = [...new Set(ids)]
  if (voters.length !== inputs.length) {
    return `error: ${voters.length} voters, but ${inputs.length} inputs`
  }
  const pairs = voters.map((voter, at): [RaftId, string] => [voter, inputs[at] ?? '_'])
  return new Map(pairs.filter(([, input]) => input !== '_'))
}

function runCommitted(
  voters: JointVoters,
  isJoint: boolean,
  inputs: ReadonlyMap<RaftId, string>,
): string {
  const acked: AckedIndex = (voter) => {
    const input = inputs.get(voter)
    return input === undefined ? undefined : Number(input)
  }
  const index = isJoint ? jointCommitted(voters, acked) : majorityCommitted(voters.incoming, acked)
  const swapped = { incoming: voters.outgoing, outgoing: voters.incoming }
  const selfJoint = { incoming: voters.incoming, outgoing: voters.incoming }
  // These alternative computations must all give the same index.
  const others: [number, string][] = isJoint
    ? [[jointCommitted(swapped, acked), 'via symmetry']]
    : [
        [committedByCounting(voters.incoming, acked), 'via alternative computation'],
        [jointCommitted({ ...voters, outgoing: new Set() }, acked), 'via zero-joint quorum'],
        [jointCommitted(selfJoint, acked), 'via self-joint quorum'],
      ]
  const wrong = others
    .filter(([other]) => other !== index)
    .map(([other, method]) => `${describeIndex(other)} <-- ${method}\n`)
  return `${describeAcked(jointIds(voters), acked)}${wrong.join('')}${describeIndex(index)}\n`
}

/** A reference implementation that counts the voters for each acknowledged index. */
function committedByCounting(voters: ReadonlySet<RaftId>, acked: AckedIndex): number {
  if (voters.size === 0) return Infinity
  const indexes = Array.from(voters, (voter) => acked(voter) ?? 0)
  const hasMajority = (index: number): boolean =>
    indexes.filter((ackedIndex) => ackedIndex >= index).length > voters.size / 2
  return Math.max(0, ...indexes.filter(hasMajority))
}

function runVote(
  voters: JointVoters,
  isJoint: boolean,
  inputs: ReadonlyMap<RaftId, string>,
): string {
  const votes = new Map(Array.from(inputs, ([voter, input]) => [voter, input === 'y']))
  if (!isJoint) return `${voteNames[majorityVote(voters.incoming, votes)]}\n`
  const result = jointVote(voters, votes)
  const swapped = jointVote({ incoming: voters.outgoing, outgoing: voters.incoming }, votes)
  const wrong = swapped === result ? '' : `${voteNames[swapped]} <-- via symmetry\n`
  return `${wrong}${voteNames[result]}\n`
}

const voteNames = { pending: 'VotePending', lost: 'VoteLost', won: 'VoteWon' }

const describeIndex = (index: number): string => (index === Infinity ? '∞' : String(index))

/** Draws etcd's bar chart. A voter's bar is as long as the number of voters behind it. */
function describeAcked(ids: readonly RaftId[], acked: AckedIndex): string {
  if (ids.length === 0) return '<empty majority quorum>'
  const pad = ' '.repeat(ids.length)
  const lines = ids.map((id) => {
    const index = acked(id)
    const below = ids.filter((other) => (acked(other) ?? 0) < (index ?? 0)).length
    const bar = index === undefined ? `?${pad}` : `${'x'.repeat(below)}>`.padEnd(ids.length + 1)
    return `${bar} ${String(index ?? 0).padStart(5)}    (id=${id.toString(16)})\n`
  })
  return `${pad}    idx\n${lines.join('')}`
}
