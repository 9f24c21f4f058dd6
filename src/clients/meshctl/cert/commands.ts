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
The certificate and its key may be in one PEM file. The new certificate replaces
one that you added earlier for the same names. meshd renews the certificates from
an acme.json, but you must renew a certificate from PEM files yourself.

Examples:
  meshctl cert add fullchain.pem privkey.pem
  meshctl cert add acme.json`

const exportHelp = `
If you pass a host name, you get the certificate that the edge serves for that
name. If you name no key file, the key is written to the chain file too. A file
that is already up to date is not rewritten.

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
      "Add your own certificate from PEM files, or import the certificates in Traefik's acme.json",
    )
    .option(
      '--default',
      'Also use this certificate for host names that have no certificate of their own',
    )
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
    .description('Order certificates now, even if they are not due or their last order failed')
    .action(withSession(renewCertificates))
  cert
    .command('rotate-account')
    .description('Replace the ACME account and its key (admins only)')
    .addHelpText('after', rotateAccountHelp)
    .action(withSession(rotateAccount))
  cert
    .command('rm <certificate...>')
    .description(
      'Remove certificates; if a route still requests a certificate for a name, meshd orders a new one',
    )
    .option('-y, --yes', 'Do not ask before removing a certificate that you added with `cert add`')
    .action(withSession(removeCertificates))
}
