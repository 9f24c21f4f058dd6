import assert from 'node:assert/strict'
import { mkdirSync, mkdtempDisposableSync, renameSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { AcmeCluster } from '#test/support/acme/acme-cluster.ts'
import { eventually } from '#test/support/eventually.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

test('edge apply --watch follows links and named files, and outlasts a broken file', async () => {
  await using cluster = await AcmeCluster.start()
  using dir = mkdtempDisposableSync(join(tmpdir(), 'meshd-watch-'))
  const at = (path: string): string => join(dir.path, path)
  const setUser = (name: string) => writeFileSync(at('users'), `${name}:{SHA}${'A'.repeat(27)}=`)
  const release = (name: string): void => {
    mkdirSync(at(name))
    writeFileSync(
      at(`${name}/a.yml`),
      `http: {middlewares: {${name}: {basicAuth: {usersFile: ../users} } } }`,
    )
    symlinkSync(name, at('next'))
    renameSync(at('next'), at('current'))
  }
  const stored = (pattern: RegExp) =>
    eventually(async () =>
      assert.match((await cluster.api.call('GET', '/mesh/edge')).text, pattern),
    )

  setUser('ann')
  release('first')
  const stop = new AbortController()
  const args = ['edge', 'apply', '--watch', at('current')]
  const watching = meshctl(cluster.api.socketPath, args, { interrupt: stop.signal })
  try {
    await stored(/"first".*ann:/)
    setUser('bob')
    await stored(/"first".*bob:/)
    writeFileSync(at('first/b.yml'), 'http: [')
    await stored(/"UnappliedPath":"[^"]+current"/)
    await stored(/"first".*bob:/)
    release('second')
    await stored(/"second"/)
    await stored(/"UnappliedPath":""/)
  } finally {
    stop.abort()
  }

  const { code, out, err } = await watching
  assert.deepEqual([code, out.match(/^Applied/gm)?.length], [0, 3])
  assert.match(err, /cannot parse .*b\.yml/)
})
