import assert from 'node:assert/strict'
import { test } from 'node:test'
import { describeRun, runLinearizable } from '../support/linearizability/linearizable-run.ts'
import { cuttingUnavailable, type FaultKind } from '../support/linearizability/nemesis.ts'

const operations = Number(process.env['MESH_LINEARIZABLE_OPERATIONS'] ?? '10000')
const minMs = 60_000
/** A busy machine gets many times what it takes: some 6 ms each. */
const limitMs = operations * 40
const seed = Number(process.env['MESH_SEED'] ?? '1')

test(
  'what clients are told is linearizable under kill -9, SIGSTOP and cut connections',
  { skip: cuttingUnavailable() ?? false },
  async (t) => {
    const kinds: FaultKind[] = ['kill', 'pause', 'cut']

    const size = { operations, minMs, limitMs }
    const report = await runLinearizable({ seed, kinds, ...size })

    t.diagnostic(describeRun(report, seed))
    assert.deepEqual(report.verdict, { kind: 'linearizable' })
    assert.ok(report.operations >= operations, `only ${report.operations} operations`)
    for (const kind of kinds) assert.ok(report.faults[kind] >= 3, `${report.faults[kind]} ${kind}`)
  },
)
