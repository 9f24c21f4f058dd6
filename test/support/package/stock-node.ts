// A Node as users have it on their own computers, which is older than the Node of meshd.

import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { runProgram } from '../daemon.ts'
import { outputOf } from '../meshctl.ts'
import { inRunnerNetwork } from '../namespaces.ts'

/** The oldest Node that the client and an install from git support. */
export const oldestNode = '26.0.0'

/** Unpacks a version of Node from npm below `parent`, and returns the folder of its `node`. */
export async function unpackNode(version: string, parent: string): Promise<string> {
  const folder = join(parent, `node-${version}`)
  mkdirSync(folder)
  const script = `npm pack --silent --prefer-offline node-linux-${process.arch}@${version}
    tar -xf *.tgz package/bin/node`
  const args = ['-C', folder, ...inRunnerNetwork('sh', '-ec', script)]
  await outputOf(runProgram('env', args, { timeoutMs: 600_000 }), script)
  return join(folder, 'package/bin')
}
