// The package's APT hook and `prerm` under the real apt and dpkg, with tiny packages in a temporary root.
import assert from 'node:assert/strict'
import { existsSync, mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, beforeEach, describe, test } from 'node:test'
import { runProgram } from '#test/support/daemon.ts'
import { outputOf, succeeded } from '#test/support/meshctl.ts'
import { readSourceFile, writeTreeFile } from '#tools/packaging/release.ts'

const skip = !existsSync('/usr/bin/apt-get') && 'needs apt'

/** Exits with `$CODE`, and finds a guard by default. */
const fakeMeshctl = `#!/bin/sh
[ "$3" != info ] || exec echo "$STATE"
echo the report
exit "\${CODE:-4}"`

describe('the check before a downgrade', { skip }, () => {
  const root = mkdtempSync(join(tmpdir(), 'apt-'))
  const dpkgFlags = [`--root=${root}`, '--log=/dev/null', '--force-script-chrootless,not-root']
  const script = 'usr/lib/meshd/check-downgrade'
  const hook = 'etc/apt/apt.conf.d/50meshd'
  const debOf = (name: string): string => join(root, `${name}.deb`)
  const dpkg = (...args: string[]) => runProgram('dpkg', [...dpkgFlags, ...args])
  const installed = async () => /^Version: (.*)/m.exec(await outputOf(dpkg('-s', 'meshd')))?.[1]
  const apt = (name: string, env: Record<string, string> = {}) =>
    runProgram('apt-get', ['install', '--yes', '--allow-downgrades', debOf(name)], {
      env: { ...env, APT_CONFIG: join(root, 'apt.conf') },
    })
  const template = (name: string): string =>
    readSourceFile(`tools/packaging/files/${name}`)
      .replaceAll('@VERSION@', '0.9.1')
      .replaceAll('/usr/lib/', `${root}/usr/lib/`)

  async function build(name: string, files: Record<string, string> = {}): Promise<void> {
    const [program, version] = name.split('_')
    const control = `Package: ${program}\nVersion: ${version}\nArchitecture: all\nMaintainer: x\nDescription: x\n`
    for (const [path, text] of Object.entries({ ...files, 'DEBIAN/control': control })) {
      writeTreeFile(join(root, name, path), text)
    }
    await succeeded(runProgram('dpkg-deb', ['-Znone', '--build', join(root, name), debOf(name)]))
  }

  before(async () => {
    for (const path of ['cache/apt/archives/partial', 'lib/apt', 'lib/dpkg/updates', 'log/apt']) {
      mkdirSync(join(root, 'var', path), { recursive: true })
    }
    writeTreeFile(join(root, 'var/lib/dpkg/status'), '')
    const options = dpkgFlags.map((flag) => `DPkg::Options:: "${flag}";\n`).join('')
    writeTreeFile(join(root, 'apt.conf'), `Dir "${root}";\n${options}`)

    await build('meshd_0.9.1', {
      [hook]: template('apt.conf'),
      [script]: template('check-downgrade'),
      'DEBIAN/prerm': template('prerm'),
      'usr/bin/meshctl': fakeMeshctl,
    })
    for (const version of ['0.8.0', '0.9.0', '0.10.0']) await build(`meshd_${version}`)
    for (const version of ['0.1', '0.2']) await build(`meshd-other_${version}`)
  })
  beforeEach(() => succeeded(dpkg('-i', debOf('meshd_0.9.1'))))
  after(() => rmSync(root, { recursive: true }))

  test('apt refuses if a guard would be lost, or if the daemon cannot answer', async () => {
    for (const CODE of ['4', '5']) {
      const { code, stderr } = await apt('meshd_0.8.0', { CODE })
      assert.match(stderr, /the report\nNothing was installed/)
      assert.deepEqual([code, await installed()], [100, '0.9.1'])
    }
  })

  for (const [when, version, env] of [
    ['without a guard', '0.8.0', { CODE: '0' }],
    ['outside a cluster', '0.8.0', { CODE: '1', STATE: 'inactive' }],
    ['by force', '0.8.0', { MESH_FORCE_DOWNGRADE: '1' }],
    ['within the minor release', '0.9.0', {}],
    ['as an upgrade', '0.10.0', {}],
  ] as const) {
    test(`apt installs ${version} ${when}, and the hook leaves with its package`, async () => {
      await succeeded(apt(`meshd_${version}`, env))
      assert.equal(await installed(), version)
      assert.equal(existsSync(join(root, hook)), false)
    })
  }

  test('dpkg warns, and goes on', async () => {
    const { stderr } = await succeeded(dpkg('-i', debOf('meshd_0.8.0')))
    assert.match(stderr, /the report\nWARNING: meshd 0.8.0 drops the guards/)
  })

  test('other packages are not checked, and do not need the script', async () => {
    for (const name of ['meshd-other_0.2', 'meshd-other_0.1']) {
      const { stdout, stderr } = await succeeded(apt(name))
      assert.doesNotMatch(stdout + stderr, /the report|check-downgrade/)
    }
    rmSync(join(root, script))
    await succeeded(apt('meshd-other_0.2'))
  })
})
