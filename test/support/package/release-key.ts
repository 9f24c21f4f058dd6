// A throw-away release key, which the commands of `docs/dev/releasing.md` make and replace.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { runProgram } from '../daemon.ts'
import { outputOf } from '../meshctl.ts'
import { documentedCommands } from './documents.ts'

/** Answers the questions of `revkey`: yes, because the key was compromised, no comment, and yes. */
const unattendedGpg = String.raw`gpg() { printf 'y\n1\n\ny\n' | command gpg --batch --command-fd 0 --passphrase '' "$@"; }`

/** The maintainer's offline disk, and the keyrings of the CI jobs that have got a subkey from it. */
export class ReleaseKey implements AsyncDisposable {
  readonly #homes: string[] = []
  /** The `GNUPGHOME` that has all secrets. */
  readonly offlineHome: string = this.#newHome()

  /** Runs a script on the offline disk, with the guide's placeholders filled in. */
  async run(script: string): Promise<string> {
    const [primary = '', subkey = '', spare = ''] = await this.fingerprints()
    const filled = script
      .replaceAll('FINGERPRINT', primary)
      .replaceAll('SUBKEY', subkey)
      .replaceAll('SPARE', spare)
    return runIn(this.offlineHome, filled)
  }

  /** Lists the fingerprints of the primary key and its subkeys, oldest first. */
  async fingerprints(): Promise<string[]> {
    const listing = await runIn(this.offlineHome, 'gpg --with-colons --list-keys')
    return listing.match(/(?<=^fpr:+)\w+/gm) ?? []
  }

  /** Follows a section of the guide, and returns the `GNUPGHOME` of a CI job that has imported the result. */
  async follow(heading: 'The key' | 'After a leak of the key'): Promise<string> {
    for (const command of documentedCommands('docs/dev/releasing.md', heading)) {
      await this.run(command)
    }

    const home = this.#newHome()
    await runIn(home, `gpg --import ${this.offlineHome}/signing-key.asc`)
    return home
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const home of this.#homes) {
      await runIn(home, 'gpgconf --kill gpg-agent')
      rmSync(home, { recursive: true, force: true })
    }
  }

  #newHome(): string {
    const home = mkdtempSync(join(tmpdir(), 'gpg-'))
    this.#homes.push(home)
    return home
  }
}

function runIn(home: string, script: string): Promise<string> {
  const args = ['-ec', `cd ${home}; ${unattendedGpg}; ${script}`]
  return outputOf(runProgram('sh', args, { env: { GNUPGHOME: home } }))
}
