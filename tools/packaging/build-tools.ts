// Runs the outside programs of a build, and installs the npm packages that only a build needs.

import { execFile } from 'node:child_process'
import { cpSync } from 'node:fs'
import { basename, join } from 'node:path'
import { promisify } from 'node:util'
import which from 'which'
import { productRoot } from '#platform/runtime/paths.ts'

/**
 * Runs a program, and returns its output.
 *
 * @throws Error with the program's messages if it fails.
 */
export const run = async (
  program: string,
  args: readonly string[],
  cwd?: string,
): Promise<string> => (await promisify(execFile)(program, args, { cwd })).stdout

/** Whether a program is missing on the `PATH`. */
export const lacks = (program: string): boolean => which.sync(program, { nothrow: true }) === null

/**
 * Copies a folder of the checkout that has its own lockfile into `workDir`, installs its packages
 * there, and returns the copy's path. So `npm start` and `npm test` never download those packages.
 */
export async function installProject(folder: string, workDir: string): Promise<string> {
  const copy = join(workDir, basename(folder))
  cpSync(join(productRoot, folder), copy, { recursive: true })
  const flags = ['--ignore-scripts', '--prefer-offline', '--no-audit', '--no-fund']
  await run('npm', ['ci', '--prefix', copy, ...flags])
  return copy
}
