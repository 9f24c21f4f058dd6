// Each kind of data against each operation, in each awkward condition. A cell has the exact tree, or a refusal.
import assert from 'node:assert/strict'
import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { describeFault } from '#mesh/base/mesh-error.ts'
import { DataSite, type DataSiteOptions } from './data-site.ts'
import { buildTree, describeTree, shellIn } from './file-tree.ts'
import { LoopDisk } from './loop-disk.ts'

type Operation = 'backup' | 'restore point' | 'move' | 'rollback' | 'restore'

const ofFolders: Operation[] = ['backup', 'restore point', 'rollback', 'restore']
const ofVolumes: Operation[] = [...ofFolders, 'move']

interface Kind {
  /** Makes the place. `disk` is a folder beside the data root `a`, or a disk of its own. */
  readonly script: string
  readonly site: (base: string) => Omit<DataSiteOptions, 'base'>
  readonly operations: readonly Operation[]
  /** The data lies in the engine's data root. */
  readonly isInRoot?: true
  /** A restore only fills an empty folder. */
  readonly needsEmptyFolder?: true
}

const data = 'a/volumes/data/_data'
const volume = (base: string) => ({ name: 'data', live: join(base, data) })
const folder = (base: string) => ({ name: join(base, 'disk/app'), live: join(base, 'disk/app') })

export const kinds = {
  'a plain volume': {
    script: `mkdir ${data}`,
    site: volume,
    operations: ofVolumes,
    isInRoot: true,
  },
  "a project's folder": {
    script: `mkdir -p a/meshd-projects/data/_data; ln -s ../../meshd-projects/data/_data ${data}`,
    site: volume,
    operations: ofVolumes,
    isInRoot: true,
  },
  '_data as a link': {
    script: `ln -s "$BASE/disk/app" ${data}`,
    site: volume,
    operations: ofVolumes,
  },
  '_data as a mount point': {
    script: `mkdir ${data}; mount --bind disk/app ${data}`,
    site: volume,
    operations: ofVolumes,
  },
  'o=bind': {
    script: `mkdir ${data}`,
    site: (base) => {
      const { live } = folder(base)
      return { name: 'data', live, options: { type: 'none', o: 'bind', device: live } }
    },
    operations: ofVolumes,
    needsEmptyFolder: true,
  },
  'a kept folder': { script: '', site: folder, operations: ofFolders },
  'a kept file': {
    script: 'touch disk/app/rows',
    site: (base) => {
      const live = join(base, 'disk/app/rows')
      return { name: live, live, body: { IsFile: true } }
    },
    operations: ofFolders,
  },
  'excluded parts': {
    script: `mkdir -p ${data}/cache; echo good >${data}/cache/page`,
    site: (base) => ({ ...volume(base), body: { ExcludedParts: ['cache'] } }),
    operations: ofVolumes,
    isInRoot: true,
  },
  'an included mount': {
    script: '',
    site: (base) => ({ ...folder(base), isIncluded: true }),
    operations: ['backup', 'restore'],
    needsEmptyFolder: true,
  },
} satisfies Record<string, Kind>

export const conditions = [
  'as usual',
  'with an unmounted disk',
  'with a full disk',
  "behind a user's link",
  'with a mount inside',
  'with files that only the task sees',
] as const

type Condition = (typeof conditions)[number]
type KindName = keyof typeof kinds

/** Whether a row can exist. An included mount has no marker that would tell its disk from another. */
export function isPossible(name: KindName, condition: Condition): boolean {
  const needsFolder =
    condition === 'with a mount inside' || condition === 'with files that only the task sees'
  if (needsFolder) return name !== 'a kept file'
  const kind: Kind = kinds[name]
  if (condition === "behind a user's link") return !kind.isInRoot
  const hasDisk = !kind.isInRoot && name !== 'an included mount'
  return condition !== 'with an unmounted disk' || hasDisk
}

/** Returns the refusal that a cell must end with, if it has one. */
function refusalOf(name: KindName, condition: Condition, operation: Operation): RegExp | null {
  const { isInRoot, needsEmptyFolder }: Kind = kinds[name]
  if (name === 'o=bind' && operation === 'move') return /has a driver or mount options/
  if (operation === 'restore') {
    if (name === 'excluded parts' && condition === 'with a full disk') return /no room to keep/
    return needsEmptyFolder && condition === 'with a mount inside'
      ? /must be an empty folder/
      : null
  }
  if (condition === 'with an unmounted disk') return /is not the folder that had|is missing/
  if (operation === 'rollback') return null
  if (condition === 'with files that only the task sees') return /only the task/
  const lacksRoom = condition === 'with a full disk' && isInRoot && operation !== 'move'
  return lacksRoom ? /no room|not enough disk space/ : null
}

/** Registers the test of one row, with a subtest for each cell. */
export function testRow(name: KindName, condition: Condition): void {
  test(`${name}, ${condition}`, async (t) => {
    await using scope = new AsyncDisposableStack()
    await runRow(t, scope, name, condition)
  })
}

async function runRow(
  t: TestContext,
  scope: AsyncDisposableStack,
  name: KindName,
  condition: Condition,
): Promise<void> {
  const kind: Kind = kinds[name]
  const { path: base } = scope.use(await mkdtempDisposable(join(tmpdir(), 'data-table-')))
  const linked = 'mkdir real; ln -s real disk; chown -h 1000:1000 disk'
  shellIn(base, `mkdir a; ${condition === "behind a user's link" ? linked : 'mkdir disk'}`)
  const disk =
    condition === 'with a full disk'
      ? scope.use(new LoopDisk(join(base, kind.isInRoot ? 'a' : 'disk'), 16))
      : null
  scope.defer(() => unmountBelow(base, disk?.path))
  shellIn(base, `BASE=${base}; mkdir -p disk/app a/volumes/data; ${kind.script}`)

  // Write the good data.
  const options = { base, ...kind.site(base) }
  const { live, body } = options
  const home = body?.IsFile ? dirname(live) : live
  if (!body?.IsFile) buildTree(home)
  if (condition === 'with a mount inside') {
    shellIn(home, 'mkdir uploads; mount -t tmpfs tmpfs uploads; echo good >uploads/photo')
  }
  shellIn(
    home,
    'yes good | head -c 300000 >rows; setfacl -m u:4242:r rows; setfattr -n user.a -v 1 rows',
  )
  const site = scope.use(new DataSite(options))
  await site.mark()

  const isCompared = (line: string): boolean =>
    body?.IsFile ? line.includes('rows') : !line.includes('cache')
  const treeOf = (path: string): string[] => describeTree(path).filter(isCompared)
  const good = treeOf(home)

  /** Runs a cell. `act` returns the folder that must then have the good data. */
  const cell = async (operation: Operation, act: () => Promise<string>): Promise<void> => {
    if (!kind.operations.includes(operation)) return
    await t.test(operation, async () => {
      using awkward = new DisposableStack()
      if (condition === 'with files that only the task sees') site.hidden = 'only the task has it'
      if (condition === 'with an unmounted disk' && operation !== 'restore') {
        const hiding = body?.IsFile
          ? `touch ${base}/empty; mount --bind ${base}/empty`
          : 'mount -t tmpfs tmpfs'
        shellIn(base, `${hiding} ${live}`)
        awkward.defer(() => void shellIn(base, `umount ${live}`))
      }
      if (kind.isInRoot && disk) awkward.use(disk.fillTo(0.97))

      const refusal = refusalOf(name, condition, operation)
      const before = treeOf(home)
      if (refusal === null) return assert.deepEqual(treeOf(await act()), good)
      assert.match(await act().then(() => 'it has succeeded', describeFault), refusal)
      assert.deepEqual(treeOf(home), before)
    })
  }

  await cell('backup', () => site.backUp())
  await cell('restore point', async () => {
    await site.makeRestorePoint()
    return join(site.paths().directory, 'restore-point/data')
  })
  await cell('move', () => site.move())

  // The way back needs the copies that the condition has prevented.
  if (refusalOf(name, condition, 'backup') !== null) {
    site.hidden = ''
    await site.backUp()
    if (kind.operations.includes('rollback')) await site.makeRestorePoint()
  }

  const damage = (): void => {
    shellIn(home, 'echo damaged >rows; setfacl -b rows; setfattr -n user.a -v 2 rows')
    if (!body?.IsFile) shellIn(home, 'rm -rf one; echo damaged >new')
    shellIn(home, 'for it in cache/page uploads/photo; do [ ! -f $it ] || echo damaged >$it; done')
    // A release logs until its disk is full.
    if (disk && !kind.isInRoot) {
      shellIn(home, `yes >>${body?.IsFile ? 'rows' : 'log'} 2>&- || sync -f .`)
    }
  }
  const requireLeftAlone = (): void => {
    if (body?.ExcludedParts) assert.equal(shellIn(home, 'cat cache/page'), 'damaged\n')
    if (condition === 'with a mount inside') shellIn(home, 'mountpoint -q uploads')
  }

  damage()
  await cell('rollback', async () => {
    const damaged = treeOf(home)
    const aside = await site.rollBack()
    // What is set aside shares its unchanged files with the copy.
    assert.deepEqual(withoutLinks(treeOf(aside)), withoutLinks(damaged))
    requireLeftAlone()
    return home
  })

  damage()
  if (kind.needsEmptyFolder) shellIn(home, 'find . -mindepth 1 ! -name uploads -delete')
  await cell('restore', async () => {
    await site.restore()
    requireLeftAlone()
    return home
  })
}

const withoutLinks = (tree: string[]): string[] => tree.filter((line) => !line.endsWith(' links'))

/** Unmounts all that a row has mounted, wherever a rename has taken it. */
function unmountBelow(top: string, kept = ''): void {
  const points = shellIn(top, 'findmnt --raw --noheadings --output TARGET').split('\n')
  for (const point of points.filter((it) => it.startsWith(top) && it !== kept).toReversed()) {
    shellIn(top, `! mountpoint -q '${point}' || umount --lazy '${point}'`)
  }
}
