// The script of `node add`, with an apt that lacks a package. test/long/hosts runs it on whole machines.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempDisposableSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { gzipSync } from 'node:zlib'
import which from 'which'
import { installScript, receiveScript } from '#clients/meshctl/provision/install-script.ts'

test('a recommended package that apt lacks is named, and the others are installed', () => {
  using bin = mkdtempDisposableSync(join(tmpdir(), 'meshd-apt-'))
  for (const name of ['sh', 'mktemp', 'rm', 'chmod', 'gzip', 'wc']) {
    symlinkSync(which.sync(name), join(bin.path, name))
  }
  const apt = '#!/bin/sh\necho "$*" >"$0.last"; case $* in *logrotate*) exit 100; esac'
  writeFileSync(join(bin.path, 'apt-get'), apt, { mode: 0o755 })

  const options = { env: { PATH: bin.path }, input: gzipSync('deb') }
  const output = execFileSync('sh', ['-ec', installScript(receiveScript(3))], options)
  assert.match(String(output), /^unavailable= logrotate$/m)
  assert.match(readFileSync(join(bin.path, 'apt-get.last'), 'utf8'), /meshd.deb restic rclone$/m)
})
