// The versions of rsync, restic and rclone that meshd supports.
import type { BackupTarget } from './target.ts'
import { namedRemedy, type Remedy } from '../remedies.ts'
import type { NodeError } from '../node-errors.ts'

/** For each use of a program, the oldest version that works, and what is wrong with the earlier ones. */
export const programNeeds = {
  rsync: { program: 'rsync', minVersion: '3.1.3', flaw: 'cannot compare times exactly' },
  restic: {
    program: 'restic',
    minVersion: '0.14.0',
    flaw: 'may report a failed restore as complete',
  },
  rclone: {
    program: 'rclone',
    minVersion: '1.53.0',
    flaw: 'is not known to serve restic correctly',
  },
  'rclone-sftp': {
    program: 'rclone',
    minVersion: '1.60.0',
    flaw: 'is not known to check the host key of an SFTP server',
  },
} as const

/** A purpose for which meshd needs an external program in a minimum version. */
export type ProgramNeed = keyof typeof programNeeds

export const allProgramNeeds = Object.keys(programNeeds) as readonly ProgramNeed[]

/** The programs that are missing or too old on a node, each with its problem. */
export type ProgramProblems = { readonly [Need in ProgramNeed]?: string | undefined } & {
  readonly remedies?: { readonly [Need in ProgramNeed]?: Remedy | undefined } | undefined
}

/** Whether `version` is `minVersion` or later. Both have the form `1.2.3`. */
export const isAtLeast = (version: string, minVersion: string): boolean =>
  version.localeCompare(minVersion, 'en', { numeric: true }) >= 0

/** Returns why a version does not meet a need, or null. */
export function explainVersion(need: ProgramNeed, version: string): NodeError | null {
  const { program, minVersion, flaw } = programNeeds[need]
  if (isAtLeast(version, minVersion)) return null
  return {
    text: `${program} ${version} is too old, and ${flaw}`,
    remedy: namedRemedy('upgrade', program, minVersion),
  }
}

/**
 * Returns which version requirement for rclone a manager must meet to proxy workers to this S3 or
 * SFTP target.
 */
export const proxyNeedOf = ({ Address }: BackupTarget): ProgramNeed =>
  Address.startsWith('sftp:') ? 'rclone-sftp' : 'rclone'
