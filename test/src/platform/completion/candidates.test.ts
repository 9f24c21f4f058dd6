import assert from 'node:assert/strict'
import { test } from 'node:test'
import { findCandidates } from '#platform/completion/candidates.ts'
import { createProgram } from '#clients/meshctl/program.ts'
import type { CliIo } from '#clients/meshctl/session/session.ts'

const program = await createProgram({ env: {} } as CliIo)

/** The only name of any kind is `PLACEHOLDER@HOST`. */
async function complete(line: string): Promise<string> {
  const found = await findCandidates(program, line.split(' '), (placeholder, flags) =>
    Promise.resolve([`${placeholder}@${flags.get('--host') ?? ''}`]),
  )
  return found === 'files' ? found : found.map(({ value }) => value).join(' ')
}

test('completes commands and flags, but no hidden ones', async () => {
  assert.equal(await complete('service sc'), 'scale')
  assert.equal(await complete('help service sc'), 'scale')
  assert.equal(await complete('stack up --compose-f'), '--compose-file')
  assert.equal(await complete('network create --attach'), '--attachable')
  assert.equal(await complete('_'), '')
})

test("takes a flag's value neither as a command nor as an argument", async () => {
  assert.equal(await complete('-H node service ps '), 'service@node')
  assert.equal(await complete('--host=a network connect --alias b '), 'network@a')
})

test('completes each argument by its placeholder', async () => {
  assert.equal(await complete('node rm a b '), 'node@')
  assert.equal(await complete('context use '), 'context@')
  assert.equal(await complete('node update a '), '')
  assert.equal(await complete('network create '), '')
  assert.equal(await complete('secret create a '), 'files')
  assert.equal(await complete('completion '), 'bash zsh fish')
})
