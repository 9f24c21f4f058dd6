import type { Command } from 'commander'
import { objectFormatHelp, withFormatFlags } from '../flags/common-flags.ts'
import type { WithSession } from '../session/session.ts'
import {
  addCertificate,
  inspectCertificates,
  listCertificates,
  removeCertificates,
  renewCertificates,
  rotateAccount,
} from './cert.ts'
import { exportCertificate } from './export.ts'

const addHelp = `
One PEM file may hold both the certificate and its key. It replaces your earlier
certificate for the same names. meshd renews only those of an acme.json.

Examples:
  meshctl cert add fullchain.pem privkey.pem
  meshctl cert add acme.json`

const exportHelp = `
A host name selects the certificate that the edge serves for it. Without a key
file, the one file gets both parts. Files that are up to date are not touched.

Example:
  meshctl cert export mail.example.com fullchain.pem privkey.pem`

const rotateAccountHelp = `
The next order registers the new account. The old account is not closed at the
CA. If a CAA record of yours names the old account, change that record.`

/** Declares `meshctl cert` and its subcommands. */
export function addCertCommands(program: Command, withSession: WithSession): void {
  const cert = program.command('cert').description('Manage the TLS certificates of the edge')
  cert
    .command('add <certificate> [key]')
    .description(
      "Add your own certificate from PEM files, or take over those of Traefik's acme.json",
    )
    .option('--default', 'Also serve it for names without a certificate')
    .addHelpText('after', addHelp)
    .action(withSession(addCertificate))
  withFormatFlags(cert.command('ls'), 'IDs')
    .description('List certificates and orders, with issuer, expiry, key type and the last error')
    .action(withSession(listCertificates))
  cert
    .command('inspect <certificate...>')
    .description('Show details of certificates, by ID or name')
    .option('-f, --format <format>', objectFormatHelp)
    .action(withSession(inspectCertificates))
  cert
    .command('export <certificate> <chain-file> [key-file]')
    .description('Write a certificate and its private key to PEM files (admins only)')
    .addHelpText('after', exportHelp)
    .action(withSession(exportCertificate))
  cert
    .command('renew <certificate...>')
    .description('Order certificates now, also before they are due or after a failure')
    .action(withSession(renewCertificates))
  cert
    .command('rotate-account')
    .description('Replace the ACME account and its key (admins only)')
    .addHelpText('after', rotateAccountHelp)
    .action(withSession(rotateAccount))
  cert
    .command('rm <certificate...>')
    .description('Remove certificates (a name that a route requests is ordered again)')
    .option('-y, --yes', 'Do not ask before a certificate of `cert add` is removed')
    .action(withSession(removeCertificates))
}
