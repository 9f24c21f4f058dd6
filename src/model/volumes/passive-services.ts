// Recognizes the services that may run while a deploy can still be undone. Any other program may get work by a
// connection that it opens itself, as a tunnel or a bot does, or may confirm a write that it has only in memory.
import { repositoryOf } from '../formats/image-reference.ts'
import { containsPath } from '../formats/posix-path.ts'
import { writesData, type ClassifiedMount } from './mounts.ts'

/** Images of servers that only answer their clients, and that write to their files before they confirm. */
const databaseImage =
  /(?:^|[/_-])(?:postgres(?:ql)?|postgis|pgvector|pgvecto-rs|timescaledb|mysql|mariadb|percona|mongo(?:db)?)(?:-server)?$/

/** Where those servers keep their files, also in an image that is built from theirs. */
const databaseFolders = ['/var/lib/postgresql', '/var/lib/mysql']

const isDatabaseFolder = ({ target }: ClassifiedMount): boolean =>
  databaseFolders.some((folder) => containsPath(folder, target))

/** Images of servers that only answer their clients, from memory. */
const cacheImage = /(?:^|[/_-])(?:redis|valkey|memcached)$/

/**
 * Whether a container is a database, or a cache without data. A cache keeps running through an undo. With
 * data it would be stopped, and get back a file that lacks its last writes.
 */
export function isPassive(image: string, mounts: readonly ClassifiedMount[]): boolean {
  const repository = repositoryOf(image)
  const data = mounts.filter(writesData)
  if (data.length === 0) return cacheImage.test(repository)
  return databaseImage.test(repository) || data.every(isDatabaseFolder)
}
