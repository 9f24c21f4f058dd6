// The driver against a script in the place of restic. test/long/backup runs the real program.

import assert from 'node:assert/strict'
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { PassThrough } from 'node:stream'
import { test, type TestContext } from 'node:test'
import { describeFault, type MeshError } from '#mesh/base/mesh-error.ts'
import { summarizeError } from '#model/diagnosis/redaction.ts'
import { hostKeysIn, repositoryPassword, type Repository } from '#node/backup/repository.ts'
import { isDamagedData, Restic, type ResticOptions } from '#node/backup/restic.ts'
import { runProgram } from '#platform/runtime/run-program.ts'

const repository = { address: 's3:host/b', name: 'r', password: 'hunter2', secret: 'id:hunter3' }

/** The script runs without confinement, so that it can record its calls. */
const resticOf = (target: Repository, options: ResticOptions = {}): Restic =>
  new Restic(target, {
    ...options,
    run(name, args, given) {
      const { job: _, ...rest } = given ?? {}
      return runProgram(name, args, rest)
    },
  })

/** The PATH to restore. It is read once, because a test may install several fakes in turn. */
const originalPath = process.env['PATH']

/** Makes `script` the only restic on the PATH. Returns a function that reads the arguments of all calls. */
function fakeRestic(t: TestContext, script: string | null, version = '0.14.0'): () => string {
  const dir = mkdtempSync(join(tmpdir(), 'meshd-restic-'))
  process.env['PATH'] = dir
  t.after(() => {
    process.env['PATH'] = originalPath
    rmSync(dir, { recursive: true })
  })
  const text = `#!/bin/sh\n[ "$1" != version ] || { echo restic ${version} compiled; exit; }\necho "$@" >> ${dir}/calls\n${script}\n`
  if (script !== null) writeFileSync(join(dir, 'restic'), text, { mode: 0o755 })
  return () => readFileSync(join(dir, 'calls'), 'utf8')
}

test("a repository's password is the HMAC-SHA-256 of its name (RFC 4231, case 2)", () => {
  assert.equal(
    repositoryPassword('Jefe', 'what do ya want for nothing?'),
    '5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843',
  )
})

test('a node without restic names the package', async (t) => {
  fakeRestic(t, null)
  await assert.rejects(resticOf(repository).exists(), /apt install restic/)
})

test('passwords reach restic only as variables', async (t) => {
  const calls = fakeRestic(t, '[ "$RESTIC_PASSWORD $AWS_SECRET_ACCESS_KEY" = "hunter2 hunter3" ]')
  assert.equal(await resticOf(repository).exists(), true)
  assert.doesNotMatch(calls(), /hunter/)
})

test('a repository that cannot be read is not created again', async (t) => {
  const message = 'Fatal: unable to open config file: Stat: Access Denied.\nIs there a repository'
  const calls = fakeRestic(t, `echo "${message}" >&2; exit 1`)
  await assert.rejects(resticOf(repository).ensure(), /Access Denied/)
  assert.doesNotMatch(calls(), /init/)
})

test('an incomplete snapshot is reported with its error', async (t) => {
  const counts = { total_files_processed: 1, total_bytes_processed: 1, data_added: 1 }
  const summary = JSON.stringify({ message_type: 'summary', snapshot_id: '0123abcd', ...counts })
  fakeRestic(t, `echo '${summary}'; exit 3`)
  const { id, error = '' } = await resticOf(repository).backup({ cwd: '/', paths: ['a'] })
  assert.equal(id, '0123abcd')
  assert.match(error, /exit code 3/)
})

for (const [counts, isChecked] of [
  ['used: 3 blobs / 1 B', false],
  ['used: 3 blobs / 1 B\nduplicates: 1 blobs / 1 B', true],
  ['another format', true],
] as const) {
  test(`a prune ${isChecked ? 'needs' : 'skips'} a check of all data after ${JSON.stringify(counts)}`, async (t) => {
    const calls = fakeRestic(t, `echo "${counts}"; [ "$2" != check ]`)
    const isPruned = await resticOf(repository)
      .forget(['0123abcd'])
      .then(
        () => true,
        () => false,
      )
    assert.deepEqual([isPruned, calls().endsWith('--prune 0123abcd\n')], [!isChecked, !isChecked])
  })
}

test('an unreadable index is repaired once, but not on a read-only target', async (t) => {
  const calls = fakeRestic(t, '[ "$2" != stats ] || ! echo ciphertext verification failed >&2')
  await assert.rejects(resticOf({ ...repository, isReadOnly: true }).sizeOf('a'), /ciphertext/)
  await assert.rejects(resticOf(repository).sizeOf('a'), /ciphertext/)
  const commands = calls().match(/stats|rebuild-index/g)
  assert.deepEqual(commands, ['stats', 'stats', 'rebuild-index', 'stats'])
})

test('the time of a snapshot is given in UTC', async (t) => {
  const calls = fakeRestic(t, 'echo "zone $TZ" >&2; exit 1')
  const source = { cwd: '/', paths: ['a'], timeMs: Date.parse('2026-01-02T03:04:05.678Z') }
  await assert.rejects(resticOf(repository).backup(source), /zone UTC/)
  assert.match(calls(), /--time=2026-01-02 03:04:05 /)
})

test('a run that does not end is interrupted', async (t) => {
  fakeRestic(t, 'exec /bin/sleep 600')
  await assert.rejects(resticOf(repository, { queryTimeoutMs: 50 }).exists(), /did not end/)
})

test('a run ends at once when its SFTP connection is lost', async (t) => {
  const line =
    'Load(<data/7573e36ba3>, 250, 366) returned error, retrying after 1s: connection lost'
  fakeRestic(t, `echo '${line}' >&2; exec /bin/sleep 600`)
  await assert.rejects(resticOf(repository).sizeOf('a'), /the connection was cut/)
})

test('an invalid snapshot does not hide the others', async (t) => {
  const valid = { id: 'a'.repeat(64), time: '2026-01-02T03:04:05Z', paths: ['/a'] }
  fakeRestic(t, `echo '${JSON.stringify([{ id: 'b'.repeat(64) }, valid])}'`)
  const ids = (await resticOf(repository).snapshots()).map(({ id }) => id)
  assert.deepEqual(ids, [valid.id])
})

test('both passes of a prune share one cache, which is then removed', async (t) => {
  const calls = fakeRestic(t, 'echo "used: 3 blobs"')
  await resticOf(repository).forget(['0123abcd'])
  const [first = '', ...others] = calls().match(/(?<=--cache-dir )\S+/g) ?? []
  assert.deepEqual([others, existsSync(first)], [[first], false])
})

test('a restore first tries to repair the index, but not on a read-only target', async (t) => {
  const calls = fakeRestic(t, '[ "$2" != rebuild-index ]')
  for (const isReadOnly of [true, false]) {
    await resticOf({ ...repository, isReadOnly }).copyFile('a', 'file', new PassThrough())
  }
  assert.deepEqual(calls().match(/dump|rebuild-index/g), ['dump', 'rebuild-index', 'dump'])
})

test('a prune whose dry run fails repairs the index, and tries again', async (t) => {
  const calls = fakeRestic(
    t,
    'case $2 in rebuild-index) : >"$0.ok";; esac; [ -e "$0.ok" ] && echo "used: 3 blobs"',
  )
  await resticOf(repository).forget(['0123abcd'])
  const commands = calls().match(/forget|rebuild-index|check/g)
  assert.deepEqual(commands, ['forget', 'rebuild-index', 'forget', 'forget'])
})

test('a repair looks for abandoned locks only if a lock has stopped it', async (t) => {
  const script = 'case $2 in unlock) : >"$0.ok";; esac; [ -e "$0.ok" ] || exit 11'
  const calls = fakeRestic(t, script, '0.18.1')
  for (const _ of [1, 2]) await resticOf(repository).repairIndex()
  const commands = calls().match(/rebuild-index|unlock/g)
  assert.deepEqual(commands, ['rebuild-index', 'unlock', 'rebuild-index', 'rebuild-index'])
})

test('restic is asked for its version once, and again after it was replaced', async (t) => {
  fakeRestic(t, null)
  const path = join(process.env['PATH'] ?? '', 'restic')
  const install = (version: string): void => {
    const script = `#!/bin/sh\n[ "$1" = version ] || exit 0\necho >>"$0.asked"; echo restic ${version}`
    writeFileSync(path, script, { mode: 0o755 })
  }
  install('0.14.0')
  for (const _ of [1, 2, 3]) await resticOf(repository).exists()
  assert.equal(readFileSync(`${path}.asked`, 'utf8'), '\n')

  install('0.9.6')
  await assert.rejects(resticOf(repository).exists(), /too old/)
})

for (const [version, reason] of [
  ['0.11.0', /restic 0\.11\.0 is too old.*install restic 0\.14\.0 or later/],
  ['0.9.6', /too old/],
  ['unknown', /does not state its version: restic unknown/],
] as const) {
  test(`restic ${version} is refused before it runs`, async (t) => {
    const calls = fakeRestic(t, 'true', version)
    await assert.rejects(resticOf(repository).restore('a', tmpdir()), reason)
    assert.throws(calls, /ENOENT/)
  })
}

const noConfig = 'Fatal: unable to open config file:'
const unknownKey = `${noConfig} Stat: The Access Key Id you provided does not exist in our records.`

for (const [version, code, errors, kind] of [
  ['0.14.0', 1, `${noConfig} Stat: The specified key does not exist.`, 'no-repository'],
  ['0.14.0', 1, unknownKey, 'failed'],
  ['0.14.0', 1, `${noConfig} Stat: open /etc/ssl/cert.pem: no such file or directory`, 'failed'],
  ['0.14.0', 1, 'cannot open /data/wrong password or no key found', 'failed'],
  ['0.17.0', 1, 'Fatal: wrong password or no key found', 'wrong-password'],
  ['0.18.1', 1, `${noConfig} Stat: The specified key does not exist.`, 'failed'],
  ['0.18.1', 10, 'other words', 'no-repository'],
  ['0.18.1', 11, 'other words', 'locked'],
  ['0.18.1', 99, 'a new failure', 'failed'],
] as const) {
  test(`with restic ${version}, exit code ${code} and "${errors}" are ${kind}`, async (t) => {
    fakeRestic(t, `echo '${errors}' >&2; exit ${code}`, version)
    await assert.rejects(resticOf(repository).snapshots(), ({ fault }: MeshError) => {
      assert.equal(fault.code, `backup/${kind}`)
      assert.equal(fault.reason?.split('; restic: ')[1], errors.replace('Fatal: ', ''))
      return true
    })
  })
}

for (const [errors, cause] of [
  [unknownKey, ' because the target refuses the credentials'],
  ['Fatal: wrong password or no key found', " because the password is not the repository's"],
  ['dial tcp: lookup s3.example.com: no such host', " because the target's name does not resolve"],
  ['open /data/file: permission denied', ': permission denied'],
  ['a new failure', ''],
] as const) {
  test(`the notification of "${errors}" has plain words`, async (t) => {
    fakeRestic(t, `echo '${errors}' >&2; exit 1`, '0.14.0')
    const text = await resticOf(repository).exists().then(String, describeFault)
    assert.equal(summarizeError(text), `cannot open the repository${cause}`)
  })
}

test('an error in JSON is shown as its text', async (t) => {
  const line = { message_type: 'exit_error', code: 1, message: 'Fatal: the disk is full' }
  fakeRestic(t, `echo '${JSON.stringify(line)}' >&2; exit 1`, '0.18.1')
  await assert.rejects(resticOf(repository).snapshots(), /restic: the disk is full/)
})

test('an empty list with a warning does not mean that there is no backup', async (t) => {
  fakeRestic(t, 'echo "[]"; [ "$5" = --no-lock ] && echo "Ignoring a: access denied" >&2; exit 0')
  assert.deepEqual(await resticOf(repository).snapshots(), [])
  await assert.rejects(resticOf(repository).snapshots({ id: 'a' }), /access denied/)
})

test('a restic that keeps trying to open the repository is stopped, and its reason is shown', async (t) => {
  const retry = 'echo "Stat(<config/>) returned error, retrying after 1.2s: the key is unknown" >&2'
  fakeRestic(t, `${retry}; ${retry}; exec /bin/sleep 600`, '0.18.1')
  const reason =
    'cannot open the repository; restic: unable to open config file: the key is unknown'
  await assert.rejects(resticOf(repository).exists(), { fault: { code: 'backup/failed', reason } })
})

for (const [version, line] of [
  ['0.14.0', 'could not load snapshot abababab: invalid data returned'],
  [
    '0.18.1',
    `Ignoring "${'ab'.repeat(32)}": failed to load snapshot abababab: invalid data returned`,
  ],
]) {
  test(`a snapshot that ${version} cannot read is reported beside the others`, async (t) => {
    const list = JSON.stringify([{ id: 'c'.repeat(64), time: '2020-01-01T00:00:00Z', paths: [] }])
    fakeRestic(t, `echo '${line}' >&2; echo '${list}'`, version)
    const skipped: string[] = []
    const onUnreadable = (id: string, reason: string) => void skipped.push(`${id} ${reason}`)
    assert.equal((await resticOf(repository).snapshots({ onUnreadable })).length, 1)
    assert.match(skipped.join(), /^abababab .*load snapshot abababab: invalid data returned$/)
  })
}

test('a snapshot that is skipped during an outage of the server is not reported as unreadable', async (t) => {
  const list = JSON.stringify([{ id: 'c'.repeat(64), time: '2020-01-01T00:00:00Z', paths: [] }])
  const skip = `: >"$0.ran"; echo 'could not load snapshot abababab: 503' >&2; echo '${list}'`
  const onUnreadable = t.mock.fn()
  fakeRestic(t, `[ -e "$0.ran" ] && { echo 'connection reset' >&2; exit 1; }; ${skip}`)
  await assert.rejects(resticOf(repository).snapshots({ onUnreadable }), /connection reset/)
  assert.equal(onUnreadable.mock.callCount(), 0)
})

test('restic 0.20 lists the snapshots beside a damaged one, and none for an id that is gone', async (t) => {
  const damaged = 'a'.repeat(64)
  const sound = 'c'.repeat(64)
  const list = JSON.stringify([{ id: sound, time: '2020-01-01T00:00:00Z', paths: [] }])
  const script = `case "$*" in
    *'list snapshots'*) echo ${damaged}; echo ${sound} ;;
    *'snapshots ${sound} --json'*) echo '${list}' ;;
    *'snapshots bbbbbbbb'*) echo 'no matching ID found' >&2; exit 1 ;;
    *) echo 'failed to load snapshot aaaaaaaa: ciphertext verification failed' >&2; exit 1 ;;
  esac`
  fakeRestic(t, script, '0.20.0')
  const skipped: string[] = []
  const found = await resticOf(repository).snapshots({ onUnreadable: (id) => skipped.push(id) })
  assert.deepEqual([found.map(({ id }) => id), skipped], [[sound], ['aaaaaaaa']])
  assert.deepEqual(await resticOf(repository).snapshots({ id: 'bbbbbbbb' }), [])
  await assert.rejects(resticOf(repository).snapshots({ id: 'aaaaaaaa' }), /failed to load/)
})

test('a restore tells damaged data from other failures', async (t) => {
  const errors = 'ignoring error for /a: ciphertext verification failed\nFatal: There were 1 errors'
  fakeRestic(t, `echo "${errors}" >&2; exit 1`)
  await assert.rejects(resticOf(repository).restore('a', tmpdir()), isDamagedData)
  fakeRestic(t, `echo "Fatal: no space left on device" >&2; exit 1`)
  await assert.rejects(resticOf(repository).restore('a', tmpdir()), (it) => !isDamagedData(it))
})

test('other lines beside a result are ignored, and a missing result fails', async (t) => {
  const others = `echo '[0:00] 100.00%  1 / 1 snapshots'; echo '{"message_type":"status"}'`
  for (const result of ['{"total_size":7}', '{\n  "total_size": 7\n}']) {
    fakeRestic(t, `${others}; echo '${result}'; ${others}`, '0.19.0')
    assert.equal(await resticOf(repository).sizeOf('a'), 7)
  }

  fakeRestic(t, others, '0.19.0')
  await assert.rejects(resticOf(repository).sizeOf('a'), /not valid JSON/)
  await assert.rejects(resticOf(repository).snapshots(), /not valid JSON/)
})

test('only the host keys that rclone knows are pinned', () => {
  const lines = [
    '# nas:22 SSH-2.0-OpenSSH_10.6',
    'nas ssh-rsa A',
    'nas ssh-mldsa44-ed25519 B',
    'nas ssh-ed25519 C comment',
    '[nas]:23 ecdsa-sha2-nistp256 D',
  ]
  assert.deepEqual(hostKeysIn(lines.join('\n')), [
    'ecdsa-sha2-nistp256 D',
    'ssh-ed25519 C',
    'ssh-rsa A',
  ])
})
