import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { test } from 'node:test'

/** Reads the addresses before and after using up all descriptors. */
const script = `
  import { openSync } from 'node:fs'
  const { localAddresses } = await import(process.argv[1])
  const before = localAddresses()
  try {
    for (;;) openSync('/dev/null')
  } catch (error) {
    if (error.code !== 'EMFILE') throw error
  }
  console.log(JSON.stringify([before, localAddresses()]))
`

test('returns the previous local addresses when no descriptor is left', () => {
  const module = import.meta.resolve('../../../../src/ingress/listener/bind-address.ts')
  const node = [process.execPath, '--input-type=module', '-e', script, module]
  const ran = spawnSync('sh', ['-c', 'ulimit -n 200 && exec "$@"', 'sh', ...node], {
    encoding: 'utf8',
  })
  assert.equal(ran.status, 0, ran.stderr)
  const [before, after] = JSON.parse(ran.stdout) as [string[], string[]]
  assert.ok(before.includes('127.0.0.1'))
  assert.deepEqual(after, before)
})
