// The API of three managers, with backup targets that exist only in memory.
import type { Writable } from 'node:stream'
import type { ApiDeps } from '#api/server/deps.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { RepositoryAccess } from '#model/backup/access.ts'
import { volumeRepositoryName, type Backup } from '#model/backup/repository.ts'
import { toJson } from '#model/catalog-object.ts'
import { createVolume, volumesOf } from '#model/volumes/volume.ts'
import { repositoryPassword } from '#node/backup/repository.ts'
import type { Restic, ResticSnapshot } from '#node/backup/restic.ts'
import { startApi } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

/** The snapshots of each `ADDRESS/REPOSITORY`, oldest first. A repository that is absent cannot be read. */
export type FakeTargets = Map<
  string,
  (ResticSnapshot & {
    readonly content?: Buffer
    readonly isDamaged?: true
    readonly bytes?: number
  })[]
>

/** The password of every target. */
export const password = 'hunter2'

function fakeRestic(
  targets: FakeTargets,
  { Address, Repository, Password }: RepositoryAccess,
): Restic {
  const list = async () => {
    const snapshots = targets.get(`${Address}/${Repository}`)
    if (snapshots === undefined) throw new MeshError({ code: 'backup/failed', reason: 'no route' })
    if (Password === repositoryPassword(password, Repository)) return snapshots
    throw new MeshError({ code: 'backup/wrong-password' })
  }
  const readFile = async (id: string) => {
    const content = (await list()).find((it) => it.id.startsWith(id))?.content
    if (content !== undefined) return content
    throw new MeshError({ code: 'backup/failed', reason: 'ciphertext verification failed' })
  }
  const copyFile = async (id: string, _file: string, to: Writable) =>
    void to.write(await readFile(id))
  const snapshots: Restic['snapshots'] = async (query) => {
    const all = await list()
    for (const { id, isDamaged } of all) {
      if (isDamaged) query?.onUnreadable?.(id.slice(0, 8), 'invalid data')
    }
    return all.filter(({ isDamaged }) => !isDamaged)
  }
  const sizeOf = async (id: string) => (await list()).find((it) => it.id.startsWith(id))?.bytes ?? 0
  return { snapshots, sizeOf, readFile, copyFile } as unknown as Restic
}

/** A snapshot of `hours` ago, whose id repeats `digit`. */
export const snapshotOf = (digit: string, hours: number, ...tags: string[]): ResticSnapshot => ({
  id: digit.repeat(64),
  timeMs: Date.now() - hours * 3_600_000,
  tags,
  paths: [],
})

/** The entry of a snapshot in the catalog. */
export const toBackup = ({ id, timeMs, tags }: ResticSnapshot): Backup => ({
  ID: id.slice(0, 8),
  AtMs: timeMs,
  ...(tags.includes('dump') && { IsDump: true }),
})

/** @param nodes - The names of the managers, which all have an engine. */
export async function startCluster(
  targets: FakeTargets = new Map(),
  nodes?: readonly string[],
  overrides: Partial<ApiDeps> = {},
) {
  const api = await startApi(
    {
      ...overrides,
      openRepository: (access) => fakeRestic(targets, access),
      listFolders: async ({ Address }) =>
        [...targets.keys()].flatMap((it) =>
          it.startsWith(`${Address}/`) ? it.slice(Address.length + 1) : [],
        ),
    },
    nodes && { nodes },
  )
  const { mesh } = api
  mesh.useDocker()
  const put = (kind: string, id: string, body: object): void =>
    void mesh.apply([{ kind: 'create', object: { kind, id, claims: [], body: toJson(body) } }])
  return {
    api,
    targets,
    node: (at: number) => mesh.nodeIds[at] as NodeId,
    volumes: () => volumesOf(mesh.view().catalog).map(({ body }) => body),
    meshctl: (...args: string[]) => meshctl(api.socketPath, args, { secret: password }),
    addTarget(Name: string, more: object = {}): void {
      const times = { Schedule: '@daily', TimeZone: 'UTC' }
      put('backup-target', Name, {
        Name,
        Address: `s3:host/${Name}`,
        Password: password,
        ...times,
        ...more,
      })
    },
    /** Adds a volume of a service on n2 or the only node, and returns its id. */
    addVolume(Name: string, service = 'db'): string {
      const id = Name.padEnd(25, '0')
      mesh.apply([
        createVolume(id, {
          Name,
          Home: mesh.nodeIds[1] ?? mesh.self,
          Epoch: 1,
          Services: [service],
        }),
      ])
      return id
    },
    /** Gives a volume a repository. Its snapshots are listed, unless `more` has a list. With null, its target cannot be read. */
    addBackups(
      Target: string,
      volume: string,
      snapshots: ReturnType<FakeTargets['get']> | null,
      more: object = {},
    ): void {
      const Volume = { ID: volume.padEnd(25, '0'), Name: volume }
      const Name = volumeRepositoryName(volume, Volume.ID)
      put('backup-repository', `${Target}/${Name}`, {
        Target,
        Name,
        Volume,
        Backups: (snapshots ?? []).map(toBackup).toReversed(),
        Outcomes: {},
        ...more,
      })
      if (snapshots) targets.set(`s3:host/${Target}/${Name}`, snapshots)
    },
    async createDatabase(...volumes: string[]): Promise<void> {
      const Mounts = volumes.map((Source) => ({ Type: 'volume', Source, Target: `/${Source}` }))
      await api.call('POST', '/services/create', {
        Name: 'db',
        TaskTemplate: { ContainerSpec: { Image: 'a', Mounts } },
      })
    },
    [Symbol.asyncDispose]: () => api[Symbol.asyncDispose](),
  }
}
