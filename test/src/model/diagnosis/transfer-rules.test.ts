import assert from 'node:assert/strict'
import { test } from 'node:test'
import { toApiFinding } from '#model/diagnosis/report.ts'
import { checkTransfers } from '#model/diagnosis/transfer-rules.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { cancelledError, type TransferReport } from '#model/volumes/transfer-report.ts'

const nowMs = 1_700_000_000_000
const ago = (minutes: number): string => formatRfc3339(nowMs - minutes * 60_000)
const common = { ID: 't', Cause: 'move', To: 'n3' } as const

const findingsOf = (report: TransferReport): string =>
  checkTransfers([{ Name: 'data', Home: 'n2', ...report }], nowMs)
    .map(toApiFinding)
    .map(({ Severity, Problem }) => `${Severity}: ${Problem}`)
    .join()

const running = (StartedAt: string, CopiedBytes: number, HeldAt?: string): string => {
  const progress = { Step: '', Summary: 'state', TotalBytes: 9, CopiedBytes }
  return findingsOf({ Transfer: { ...common, ...progress, StartedAt, HeldAt } })
}

test('a move is stuck if it keeps tasks stopped, or does not begin; a long copy is not', () => {
  assert.deepEqual([running(ago(600), 1), running(ago(600), 9, ago(1))], ['', ''])
  assert.match(running(ago(600), 9, ago(6)), /^error: .* tasks stopped for 6 minutes/)
  assert.match(running(ago(31), 0), /^warning: .* copied nothing for 31 minutes/)
})

const ended = (minutes: number, error: string): string =>
  findingsOf({ LastTransfer: { ...common, EndedAt: ago(minutes), Error: error } })

test('a failed move is reported for a day, unless it was cancelled', () => {
  assert.equal(ended(5, 'no space'), 'warning: the move of volume data to n3 failed: "no space"')
  assert.deepEqual([ended(25 * 60, 'no space'), ended(5, cancelledError)], ['', ''])
})
