import assert from 'node:assert/strict'
import { mkdirSync, mkdtempDisposableSync, renameSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { AcmeCluster } from '#test/support/acme/acme-cluster.ts'
import { startApi } from '#test/support/api-server.ts'
import { eventually } from '#test/support/eventually.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { testCertificate } from '../../ingress/entry-point/test-certificate.ts'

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

test('doctor reports a followed certificate that is missing, or has the wrong key', async () => {
  await using api = await startApi({}, { nodes: ['n1'] })
  using dir = mkdtempDisposableSync(join(tmpdir(), 'meshd-watch-'))
  const write = (name: string, text: string) => writeFileSync(join(dir.path, name), text)
  const report = async () => (await api.call('GET', '/mesh/doctor')).text
  const { chainPem, keyPem } = testCertificate('shop', 'shop.test')

  write('a.yml', 'tls: {certificates: [{certFile: a.pem, keyFile: a.pem}]}')
  const stop = new AbortController()
  const args = ['edge', 'apply', '--watch', dir.path]
  const watching = meshctl(api.socketPath, args, { interrupt: stop.signal })
  try {
    await eventually(async () => assert.match(await report(), /latest change/))
    write('a.pem', chainPem + keyPem)
    await eventually(async () => assert.doesNotMatch(await report(), /latest change/))
    write('a.pem', chainPem + testCertificate('other', 'shop.test').keyPem)
    await eventually(async () => assert.match(await report(), /latest change/))
  } finally {
    stop.abort()
  }

  assert.equal((await watching).out.match(/^Applied .*, except a\.pem$/gm)?.length, 2)
})
