// The arguments with which rsync, find, du and restic leave parts of a tree alone.
import { join } from 'node:path'
import { pathsDownTo } from '#model/formats/posix-path.ts'

/** Clean paths below the top of a tree, relative to it. */
export type TreeParts = readonly string[]

/** Returns a pattern that matches only this path. All four programs read a class of one character alike. */
export const literalPattern = (path: string): string =>
  path.replaceAll(/[*?[\\]/g, String.raw`[\$&]`)

/** rsync's filters for a copy that lacks the parts. A folder arrives empty, so that a task can mount it. */
export const excludingFilters = (parts: TreeParts): string[] =>
  parts
    .map(literalPattern)
    .flatMap((part) => [`--include=/${part}/`, `--exclude=/${part}`, `--exclude=/${part}/*`])

/** rsync's filters for a destination in which the parts are neither changed nor deleted, also with `--delete-excluded`. */
export const sparingFilters = (parts: TreeParts): string[] =>
  parts.map(literalPattern).flatMap((part) => [`--filter=P /${part}`, `--exclude=/${part}`])

/** The start of an expression of find that does not enter the parts. */
export const pruningTests = (root: string, parts: TreeParts): string[] =>
  parts.flatMap((part) => ['-path', literalPattern(join(root, part)), '-prune', '-o'])

const avoiding = (pattern: string): string[] => ['!', '-path', pattern]

/** find's tests that keep `-delete` from some folders and from those above them, but not from their content. */
export const keepingTests = (root: string, folders: TreeParts): string[] =>
  folders
    .flatMap((folder) => pathsDownTo(`/${folder}`))
    .flatMap((path) => avoiding(literalPattern(join(root, path))))

/** find's tests that keep `-delete`, which cannot prune, from the parts and from the folders above them. */
export const sparingTests = (root: string, parts: TreeParts = []): string[] => [
  ...keepingTests(root, parts),
  ...parts.flatMap((part) => avoiding(`${literalPattern(join(root, part))}/*`)),
]

/** du's options for a size without the parts. */
export const sizeExclusions = (root: string, parts: TreeParts = []): string[] =>
  parts.map((part) => `--exclude=${literalPattern(join(root, part))}`)
