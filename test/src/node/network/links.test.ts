import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { RunCommand } from '#node/network/host-command.ts'
import { deleteStrayBridges } from '#node/network/links.ts'

test('deletes a bridge of meshd that has neither a network nor a container', async () => {
  const [known, used, stray] = ['mb-aaaaaaaaaaaa', 'mb-bbbbbbbbbbbb', 'mb-cccccccccccc'] as const
  const ports = [
    { ifname: 'veth1', master: used },
    { ifname: 'mt-cccccccccccc', master: stray },
  ]
  const deleted: unknown[] = []
  const run: RunCommand = async (_program, args) => {
    if (args.includes('delete')) deleted.push(args.at(-1))
    return { output: JSON.stringify(ports), error: null }
  }
  await deleteStrayBridges([known], run, [known, used, stray, 'mb-office', 'docker0'])
  assert.deepEqual(deleted, [stray])
})
