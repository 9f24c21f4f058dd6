import assert from 'node:assert/strict'
import { test } from 'node:test'
import { describeRun, runLinearizable } from '../support/linearizability/linearizable-run.ts'
import { cutSkipReason, type FaultKind } from '../support/linearizability/nemesis.ts'

const operations = Number(process.env['MESH_LINEARIZABLE_OPERATIONS'] ?? '10000')
const minMs = 60_000
/** An operation takes about 6 ms. The limit leaves a wide margin for a busy machine. */
const limitMs = operations * 40
const seed = Number(process.env['MESH_SEED'] ?? '1')

test(
  'client histories are linearizable under SIGKILL, SIGSTOP and killed connections',
  { skip: cutSkipReason() ?? false },
  async (t) => {
    const kinds: FaultKind[] = ['kill', 'pause', 'cut']

    const size = { operations, minMs, limitMs }
    const report = await runLinearizable({ seed, kinds, ...size })

    t.diagnostic(describeRun(report, seed))
    assert.deepEqual(report.result, { kind: 'linearizable' })
    assert.ok(report.operations >= operations, `only ${report.operations} operations`)
    for (const kind of kinds) assert.ok(report.faults[kind] >= 3, `${report.faults[kind]} ${kind}`)
  },
)
