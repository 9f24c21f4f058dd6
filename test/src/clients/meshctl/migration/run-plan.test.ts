import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Step } from '#clients/meshctl/migration/plan.ts'
import { approvePlan, runSteps } from '#clients/meshctl/migration/run-plan.ts'
import { CommandError, exitCodes } from '#clients/meshctl/session/command-error.ts'
import type { CliIo, Session } from '#clients/meshctl/session/session.ts'

const io = { err(_text) {} } as CliIo
const fail = () => Promise.reject(new Error('broken'))
const interrupt = () => Promise.reject(new CommandError(exitCodes.interrupted, { what: '' }))
const step = (name: string): Step<string[]> => ({
  describe: [name],
  apply: () => Promise.resolve(),
  undo: async (undone) => void undone.push(name),
})

for (const [name, second, isBack, expected, exitCode] of [
  ['undoes the begun steps in reverse order', {}, false, 'cba', exitCodes.rolledBack],
  ['stops undoing at a final step', { whyFinal: async () => 'newer data' }, false, 'c', 1],
  ['stops undoing when an undo fails', { undo: fail }, false, 'c', 1],
  ['undoes nothing after Ctrl-C', { apply: interrupt }, false, '', exitCodes.interrupted],
  ['undoes nothing on the way back', {}, true, '', 1],
] as const) {
  test(`a failed move ${name}`, async () => {
    const steps = [step('a'), { ...step('b'), ...second }, { ...step('c'), apply: fail }, step('d')]
    const undone: string[] = []
    await assert.rejects(runSteps(io, steps, undone, { isBack, undone: '', resumeHint: '' }), {
      exitCode,
    })
    assert.equal(undone.join(''), expected)
  })
}

test('risks are accepted one by one, and the refusal has the missing flags', async () => {
  const risks = (['site:a', 'site:*.b'] as const).map((id) => ({ id, text: 'may fail' }))
  const approve = (...accept: string[]) =>
    approvePlan({ io } as Session, { steps: [], obstacles: [], notes: [], risks }, { accept })
  await assert.rejects(approve('site:a'), ({ text }: CommandError) =>
    text.hint?.endsWith("add --accept 'site:*.b'"),
  )
  assert.equal(await approve('site:a', 'site:*.b'), true)
})
