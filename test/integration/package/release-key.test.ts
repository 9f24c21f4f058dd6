// The documented commands for the release key, with the real gpg and apt. The packages are empty.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempDisposableSync, mkdtempSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import {
  downloadFailure,
  downloadHintOf,
  downloadScript,
} from '#clients/meshctl/provision/apt-source.ts'
import { selfSigned } from '#test/support/acme/key-pairs.ts'
import { runProgram, type ProgramOutput } from '#test/support/daemon.ts'
import { succeeded } from '#test/support/meshctl.ts'
import { documentedCommands } from '#test/support/package/documents.ts'
import { ReleaseKey } from '#test/support/package/release-key.ts'
import { allArchitectures, debNameOf } from '#tools/packaging/archives.ts'
import { run } from '#tools/packaging/build-tools.ts'
import { writeTreeFile } from '#tools/packaging/release.ts'
import { writeSuite } from '#tools/publishing/apt-suite.ts'
import { exportSigningKey, signChecksums, verifyChecksums } from '#tools/publishing/signing.ts'

const temporaryFolder = () => mkdtempDisposableSync(join(tmpdir(), 'meshd-key-'))

const runInNewFolder = (parent: string, script: string): Promise<ProgramOutput> =>
  runProgram('sh', ['-ec', `cd ${mkdtempSync(join(parent, 'work-'))}; ${script}`])

/** Publishes a version in `root`, and returns the public key that its machines get. */
async function publish(root: string, version: string, fingerprint: string): Promise<string> {
  const folder = join(root, 'releases', version)
  writeTreeFile(join(folder, `meshctl-${version}.tgz`), version)
  using tree = temporaryFolder()
  for (const architecture of allArchitectures) {
    const control = `Package: meshd\nVersion: ${version}\nArchitecture: ${architecture}\n`
    writeTreeFile(join(tree.path, 'DEBIAN/control'), control)
    await run('dpkg-deb', ['--build', tree.path, join(folder, debNameOf(version, architecture))])
  }
  await run('sh', ['-c', 'sha256sum mesh* >SHA256SUMS'], folder)

  const key = await exportSigningKey(fingerprint)
  await signChecksums(fingerprint, folder)
  await writeSuite(root, '1.0', [{ version, root }], fingerprint)
  writeFileSync(join(root, 'meshd.asc'), key)
  return key
}

/** Runs the commands of SECURITY.md for the client of a version that `root` serves. */
function checkByHand(root: string, version: string): Promise<ProgramOutput> {
  const commands = documentedCommands('SECURITY.md', 'Verifying a release', version)
    .join('\n')
    .replaceAll('RELEASE_URL', `file://${root}`)
    .replaceAll('FILE', `meshctl-${version}.tgz`)
  // A terminal goes on after a failed command, and the folder still has the previous client.
  const script = `set +e; export GNUPGHOME=$PWD; echo no-autostart >gpg.conf; cp ../releases/*/*.tgz .; ${commands}`
  return runInNewFolder(root, script)
}

test('after a leak, a machine accepts the spare subkey, and with that release refuses the leaked subkey', async () => {
  using root = temporaryFolder()
  await using releaseKey = new ReleaseKey()
  const download = (key: string, version: string) =>
    runInNewFolder(root.path, downloadScript({ url: `copy://${root.path}`, key }, version))

  const leakedHome = await releaseKey.follow('The key')
  const [primary = '', leaked = ''] = await releaseKey.fingerprints()
  process.env['GNUPGHOME'] = leakedHome
  const firstKey = await publish(root.path, '1.0.0', primary)
  const secrets = await run('gpg', ['--with-colons', '--list-secret-keys'])
  assert.equal(secrets.match(/:\+:/g)?.length, 1, 'CI has one secret')

  process.env['GNUPGHOME'] = await releaseKey.follow('After a leak of the key')
  await verifyChecksums(primary, join(root.path, 'releases/1.0.0'))
  const patchedKey = await publish(root.path, '1.0.1', primary)
  for (const key of [firstKey, patchedKey]) await succeeded(download(key, '1.0.1'))

  process.env['GNUPGHOME'] = leakedHome
  await publish(root.path, '1.0.2', primary)
  const { code, stderr } = await download(patchedKey, '1.0.2')
  assert.equal(code, downloadFailure)
  assert.ok(stderr.includes(leaked.slice(-16)), stderr)
  assert.match(downloadHintOf(stderr), /^a signature/)

  writeFileSync(join(root.path, 'meshd.asc'), patchedKey)
  await succeeded(checkByHand(root.path, '1.0.1'))
  assert.notEqual((await checkByHand(root.path, '1.0.2')).code, 0)
})

test('a failed download gets the one hint that fits', async () => {
  using root = temporaryFolder()
  await using server = createServer(selfSigned(['localhost'])).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const config = join(root.path, 'apt.conf')
  writeFileSync(config, 'Acquire::Retries 0; Acquire::https::Proxy::localhost DIRECT;\n')
  const hintFor = async (url: string): Promise<string> => {
    const script = `export APT_CONFIG=${config}; ${downloadScript({ url, key: '' }, '1.0.0')}`
    return downloadHintOf((await runInNewFolder(root.path, script)).stderr)
  }

  const { port } = server.address() as AddressInfo
  assert.match(await hintFor(`https://localhost:${port}`), /^install the package ca-certificates/)
  assert.match(await hintFor('https://localhost:1'), /--package FILE$/)
})

test('a release refuses a key that expires, also if only the spare does', async () => {
  await using releaseKey = new ReleaseKey()
  await releaseKey.follow('The key')
  const [primary = ''] = await releaseKey.fingerprints()
  process.env['GNUPGHOME'] = releaseKey.offlineHome

  for (const subkey of ['', 'SPARE']) {
    await releaseKey.run(`gpg --quick-set-expire FINGERPRINT 1y ${subkey}`)
    await assert.rejects(exportSigningKey(primary), /this key expires/)
    await releaseKey.run(`gpg --quick-set-expire FINGERPRINT never ${subkey}`)
    await exportSigningKey(primary)
  }
})

test('the check by hand passes only for a file that the signed checksums have', async () => {
  using root = temporaryFolder()
  await using releaseKey = new ReleaseKey()
  process.env['GNUPGHOME'] = await releaseKey.follow('The key')
  const [primary = ''] = await releaseKey.fingerprints()
  for (const version of ['1.0.0', '1.0.1']) await publish(root.path, version, primary)

  const file = 'meshctl-1.0.1.tgz'
  const check = () => checkByHand(root.path, '1.0.1')
  const { stdout, stderr } = await succeeded(check())
  assert.equal(stdout, `${file}: OK\n`)
  assert.ok(stderr.replaceAll(' ', '').includes(`Primarykeyfingerprint:${primary}`), stderr)

  const forgeries = [
    `echo other >${file}`,
    `sha256sum ${file} >SHA256SUMS`,
    'cp ../1.0.0/SHA256SUMS* .',
  ]
  for (const forgery of forgeries) {
    await run('sh', ['-c', forgery], join(root.path, 'releases/1.0.1'))
    const result = await check()
    assert.notEqual(result.code, 0, forgery)
    assert.doesNotMatch(result.stdout, /OK/, forgery)
  }
})
