// A copy of a project's files that is too large for Raft. It is encrypted, and lies among the blobs of
// pushed images. Its secret holds only the blob's digest and the key, so it has the same versions.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { dataView, shippedPathLabel, type DataSpec } from './data-object.ts'

/** What the secret of such a copy says. */
export interface StoredCopy {
  readonly Digest: string
  readonly Size: number
  /** The key for AES-256-GCM, in hex. */
  readonly Key: string
}

/** The largest packed copy, with its list of files. A node reads it into memory. */
export const maxPackedBytes: number = 64 * 1024 * 1024

/** Longer content is a packed copy itself, and is not parsed. */
const maxDataLength = 512

/** Returns the content of a stored copy's secret. */
export const formatStoredCopy = ({ Digest, Size, Key }: StoredCopy): string =>
  `blob ${Digest} ${Size} ${Key}`

/** Returns the stored copy that a secret stands for, or undefined for any other secret. */
export function storedCopyOf({ Labels, Data = '' }: DataSpec): StoredCopy | undefined {
  if (Labels?.[shippedPathLabel] === undefined || Data.length > maxDataLength) return undefined
  const [, Digest = '', size, Key = ''] =
    /^blob (sha256:[\da-f]{64}) (\d+) ([\da-f]{64})$/.exec(atob(Data)) ?? []
  return Number(size) <= maxPackedBytes ? { Digest, Size: Number(size), Key } : undefined
}

/** Lists the blobs that these secrets stand for, without their keys. */
export const blobsOfCopies = (specs: readonly DataSpec[]): Omit<StoredCopy, 'Key'>[] =>
  specs.flatMap((spec) => storedCopyOf(spec) ?? []).map(({ Digest, Size }) => ({ Digest, Size }))

/** Lists the blobs of all versions of all copies. */
export const copyBlobsOf = (catalog: CatalogReader): Omit<StoredCopy, 'Key'>[] =>
  blobsOfCopies(catalog.list('secret').map((object) => dataView(object).body.Spec))
