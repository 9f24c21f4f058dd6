import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { RunCommand } from '#node/network/host-command.ts'
import { deleteStrayBridges } from '#node/network/links.ts'

test('deletes a bridge of meshd that has neither a network nor a container', async () => {
  const [known, used, stray] = ['mb-aaaaaaaaaaaa', 'mb-bbbbbbbbbbbb', 'mb-cccccccccccc'] as const
  const ports = [
    { name: 'veth1', master: used },
    { name: 'mt-cccccccccccc', master: stray },
  ].map((port) => ({ ...port, isUp: true, usesArp: true, addresses: [], isHairpin: false }))
  const deleted: unknown[] = []
  const run: RunCommand = async (_program, args) => {
    if (args.includes('delete')) deleted.push(args.at(-1))
    return { output: '', error: null }
  }
  await deleteStrayBridges([known], run, [known, used, stray, 'mb-office', 'docker0'], () => ports)
  assert.deepEqual(deleted, [stray])
})
