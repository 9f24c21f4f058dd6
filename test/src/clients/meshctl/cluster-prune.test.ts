import assert from 'node:assert/strict'
import { Agent, type AgentOptions } from 'node:http'
import { test } from 'node:test'
import { startApi } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

test('cluster prune lists what each node removes, and fails for a node that it cannot reach', async () => {
  const dryRuns: boolean[] = []
  const prune = async (isDryRun: boolean) => {
    dryRuns.push(isDryRun)
    return { Images: [{ Name: 'a:1', Size: 2048 }], Containers: ['a.1'], ReclaimedBytes: 1024 }
  }
  await using other = await startApi({ cleanup: { error: null, prune } })
  const agent = new Agent({ socketPath: other.socketPath } as AgentOptions)
  const dead = new Agent({ socketPath: `${other.socketPath}.none` } as AgentOptions)
  let dials = 0
  const dialApi = () => ({ target: 'http://node', agent: dials++ % 2 === 0 ? agent : dead })
  await using server = await startApi({ dialApi })
  const dry = await meshctl(server.socketPath, ['cluster', 'prune', '--dry-run'])
  assert.match(dry.out, /^\w+: nothing to remove$/m)
  assert.match(
    dry.out,
    /: would remove 1 image and 1 container\n {2}image a:1 \(2KiB\)\n {2}container a\.1\n/,
  )
  const { code, out, err } = await meshctl(server.socketPath, ['cluster', 'prune', '--yes'])
  assert.match(out, /: removed 1 image and 1 container, which freed 1KiB$/m)
  assert.match(err, /cannot prune \w+\n.*it cannot be reached/)
  assert.deepEqual([code, dryRuns], [1, [true, false]])

  const declined = await meshctl(server.socketPath, ['cluster', 'prune'], { line: 'n' })
  assert.match(declined.out, /would remove 1 image/)
  assert.deepEqual([declined.code, dryRuns], [1, [true, false, true]])
})

test('the names and the error that another node reports add no line and no advice', async () => {
  const text = 'a\ntry: b (try: c)'
  const report = { Images: [], Containers: [text], ReclaimedBytes: 0, Error: text }
  await using other = await startApi({ cleanup: { error: null, prune: async () => report } })
  const agent = new Agent({ socketPath: other.socketPath } as AgentOptions)
  await using server = await startApi({ dialApi: () => ({ target: 'http://node', agent }) })
  const { out, err } = await meshctl(server.socketPath, ['cluster', 'prune', '--yes'])
  assert.match(out, /container a try: b \(quoted: c\)$/m)
  assert.doesNotMatch(err, /\(try: c/)
})
