// Compares the result with that of SQLite's own recovery, on the files that a crash would leave.
import assert from 'node:assert/strict'
import { copyFileSync, mkdtempDisposableSync, readFileSync, statSync } from 'node:fs'
import { truncateSync, writeFileSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { test } from 'node:test'
import { applyJournal, type JournalSuffix } from '#node/containers/sqlite-journal.ts'

const rows = (count: number, bytes = 300): string =>
  `with recursive n(i) as (select 1 union all select i + 1 from n where i < ${count})
   insert into orders select printf('%.${bytes}c', 'x') || i from n;`

/** Runs `sql`, takes the files without closing them, and returns the rows that our recovery gives. */
async function recover(suffix: JournalSuffix, sql: string, damage = (_journal: string) => {}) {
  using folder = mkdtempDisposableSync(join(tmpdir(), 'journal-'))
  const [live, ours, theirs] = ['live', 'ours', 'theirs'].map((it) => join(folder.path, it))
  assert.ok(live && ours && theirs)
  using writer = new DatabaseSync(live)
  writer.exec(sql)
  for (const copy of [ours, theirs]) copyFileSync(live, copy)
  copyFileSync(live + suffix, theirs + suffix)
  damage(theirs + suffix)

  for (let attempt = 0; attempt < 2; attempt++) {
    await using journal = await open(theirs + suffix)
    await using database = await open(ours, 'r+')
    await applyJournal(suffix, journal, database)
  }

  const [count, expected] = [ours, theirs].map((path) => {
    using reader = new DatabaseSync(path)
    assert.equal(reader.prepare('pragma integrity_check').get()?.['integrity_check'], 'ok')
    return reader.prepare('select count(*) n from orders').get()?.['n']
  })
  assert.equal(count, expected)
  assert.ok(readFileSync(ours).equals(readFileSync(theirs)))
  return count
}

const cut = (path: string) => truncateSync(path, statSync(path).size - 1)
const garble = (path: string) => writeFileSync(path, 'x'.repeat(9000))

function flip(path: string): void {
  const bytes = readFileSync(path)
  bytes[bytes.length - 9] = ~(bytes.at(-9) ?? 0)
  writeFileSync(path, bytes)
}

for (const pageSize of [512, 4096, 65_536]) {
  const start = (mode: string): string =>
    `pragma page_size=${pageSize}; create table orders(n); pragma journal_mode=${mode}; pragma cache_size=10;`
  const unfinished = `begin; update orders set n = n || 'y'; ${rows(4000)}`

  test(`a log with pages of ${pageSize} bytes gives its commits, and no more`, async () => {
    const wal = `${start('wal')} pragma synchronous=off; pragma wal_autocheckpoint=0;`
    assert.equal(await recover('-wal', wal + rows(5000) + rows(50) + unfinished), 5050)

    const restarted = `${wal} ${rows(2000)} pragma wal_checkpoint(restart); ${rows(3)}`
    assert.equal(await recover('-wal', restarted), 2003)

    const shrunken = `${wal} ${rows(2000)} delete from orders where rowid > 7; vacuum;`
    assert.equal(await recover('-wal', shrunken), 7)

    for (const damage of [cut, flip]) {
      assert.equal(await recover('-wal', wal + rows(10) + rows(1), damage), 10)
    }
  })

  test(`a rollback journal with pages of ${pageSize} bytes undoes its transaction`, async () => {
    // Without flushes, the journal has one segment of unknown length.
    for (const flushes of pageSize === 512 ? ['off'] : ['off', 'normal']) {
      const sql = `${start('delete')} pragma synchronous=${flushes}; ${rows(3000)} ${unfinished}`
      assert.equal(await recover('-journal', sql), 3000)
    }
    assert.equal(await recover('-journal', start('persist') + rows(10) + rows(1)), 11)
  })
}

test('a file that is no journal changes nothing', async () => {
  const sql = `create table orders(n); ${rows(2)} pragma journal_mode=wal; ${rows(1)}`
  assert.equal(await recover('-wal', sql, garble), 2)
})
