import assert from 'node:assert/strict'
import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { digestDifferences, digestListing } from '#node/copy/differences.ts'
import { shellIn } from '#test/support/volumes/file-tree.ts'

const { signal } = new AbortController()
const query = { sinceMs: 0, maxCount: 5 }
const tree = String.raw`mkdir -p a/b cache; echo one >a/rows; echo two >a/b/rows; ln -s rows a/link; echo x >"$(printf 'caf\351\n')"`

/** Copies a tree, and returns the digest after each of some commands. */
async function digestsAfter(...commands: string[]): Promise<string[]> {
  await using root = await mkdtempDisposable(join(tmpdir(), 'differences-'))
  const live = join(root.path, 'live')
  const copy = join(root.path, 'copy')
  shellIn(root.path, `mkdir live; (cd live; ${tree}); cp -a live copy`)
  const copied = { live, copy, sinceMs: Date.now() - 2000, excluded: ['cache'] }

  const digests = []
  for (const command of commands) {
    shellIn(live, command)
    digests.push((await digestDifferences(copied, query, signal)).digest)
  }
  return digests
}

test('owners, modes, times, a file that has come and gone, and an excluded part are no change', async () => {
  const harmless =
    'chown -R 1:1 .; chmod 600 a/rows; touch a/rows a; touch lock; rm lock; touch cache/x'
  assert.deepEqual(await digestsAfter('true', harmless), ['', ''])
})

test('each change of a name or a content gives another digest, and no other step does', async () => {
  const changes = [
    'touch -r a/rows time; echo eno >a/rows; touch -r time a/rows; rm time',
    'echo neo >a/rows',
    'mkdir empty',
    'touch new',
    'echo more >new',
    'ln -sfn b a/link',
    'mv a/b a/c',
    'rm a/c/rows',
    'for name in caf*; do echo y >"$name"; done',
  ]
  const digests = await digestsAfter(...changes, 'chown -R 2 .')
  assert.equal(new Set(['', ...digests]).size, changes.length + 1)
  assert.equal(digests.at(-1), digests.at(-2))
})

test('a single file is compared too', async () => {
  await using root = await mkdtempDisposable(join(tmpdir(), 'differences-'))
  const file = {
    live: join(root.path, 'app.db'),
    copy: join(root.path, 'copy.db'),
    sinceMs: 0,
    excluded: [],
  }
  shellIn(root.path, 'echo good >app.db; cp -a app.db copy.db')
  assert.equal((await digestDifferences(file, query, signal)).digest, '')
  shellIn(root.path, 'echo evil >app.db')
  assert.notEqual((await digestDifferences(file, query, signal)).digest, '')
})

test('only the files that have changed since a time are named, and at most five', async () => {
  await using root = await mkdtempDisposable(join(tmpdir(), 'differences-'))
  const live = join(root.path, 'live')
  const copy = join(root.path, 'copy')
  shellIn(
    root.path,
    `mkdir live; (cd live; ${tree}); cp -a live copy; echo old >live/a/b/early; sleep 0.1`,
  )
  const since = { sinceMs: Date.now() - 50, maxCount: 5 }
  const changedAfter = async (command: string) => {
    shellIn(live, command)
    const copied = { live, copy, sinceMs: 0, excluded: [] }
    return (await digestDifferences(copied, since, signal)).changed.toSorted()
  }

  assert.deepEqual(await changedAfter('echo new >a/rows; rm a/link'), ['a/link', 'a/rows'])
  assert.equal((await changedAfter('touch 1 2 3 4 5 6')).length, 5)
})

test('without a copy, names, sizes and times of modification count, and only in the parts that are asked for', async () => {
  await using root = await mkdtempDisposable(join(tmpdir(), 'differences-'))
  shellIn(root.path, `${tree}; echo small >cache/1; sleep 0.1`)
  const since = { sinceMs: Date.now() - 50, maxCount: 5 }
  const listAfter = (command: string, parts = ['cache', 'missing']) => {
    shellIn(root.path, command)
    return digestListing({ root: root.path, parts, quietSinceMs: Infinity }, since, signal)
  }

  const first = await listAfter('true')
  const harmless = 'chown -R 1 .; touch cache/lock; rm cache/lock; echo other >a/rows'
  assert.equal((await listAfter(harmless)).digest, first.digest)

  const digests = [first.digest]
  for (const change of [
    'touch -r cache/1 a/time; echo larger >cache/1; touch -r a/time cache/1',
    'touch cache/1',
    'mv cache/1 cache/2',
    'mkdir missing',
  ]) {
    digests.push((await listAfter(change)).digest)
  }
  assert.equal(new Set(digests).size, 5)
  const { changed } = await listAfter('true', [])
  assert.deepEqual(changed.slice(0, 2).toSorted(), ['a/rows', 'cache/2'])
  assert.match(changed[2] ?? '', /\/$/)

  const late = { root: root.path, parts: [], quietSinceMs: since.sinceMs }
  const [one, other] = await Promise.all([1, 2].map(() => digestListing(late, since, signal)))
  assert.notEqual(one?.digest, other?.digest, 'a write during the listing is a change')
})
