import type { Command } from 'commander'
import type { AddressResult } from '#model/addresses/report.ts'
import { humanDuration } from '#model/formats/units.ts'
import { collect, withFormatFlags } from '../flags/common-flags.ts'
import { printListing, type ListingOptions } from '../output/listing.ts'
import { printWarnings, removeEach, type Session, type WithSession } from '../session/session.ts'

const examples = `
Your network must let a machine claim an address by ARP or NDP. Most clouds do not.

Examples:
  meshctl address add 192.168.1.50
  meshctl address add fd00::50 --constraint node.labels.edge==true`

/** Declares `meshctl address` and its subcommands. */
export function addAddressCommands(program: Command, withSession: WithSession): void {
  const address = program
    .command('address')
    .description('Manage floating IP addresses, which move to another node if their node fails')
  address
    .command('add <ip>')
    .description(
      "Make an unused IP address of your nodes' subnet a floating address, and wait until a node has taken it",
    )
    .option(
      '--constraint <constraint>',
      "Use only nodes that meet this placement constraint (default: the edge's constraints)",
      collect,
    )
    .addHelpText('after', examples)
    .action(withSession(addAddress))
  withFormatFlags(address.command('ls'), 'the addresses')
    .description(
      'List floating addresses, with the node that has each and the nodes that could take it over',
    )
    .action(withSession(listAddresses))
  address
    .command('move <address> <node>')
    .description('Hand an address over to another node')
    .action(withSession(moveAddress))
  address
    .command('rm <address...>')
    .description('Remove floating addresses')
    .action(withSession(removeAddresses))
}

function printResult(session: Session, result: AddressResult): void {
  const { Address, Holders } = result
  session.io.out(`${Address} is ${Holders.length > 0 ? `on ${Holders.join(', ')}` : 'added'}\n`)
  printWarnings(session, result)
}

async function addAddress(
  session: Session,
  address: string,
  { constraint = [] }: { readonly constraint?: readonly string[] },
): Promise<void> {
  const body = { Address: address, Constraints: constraint }
  printResult(session, await session.client.call('POST /mesh/addresses', { body }))
}

async function moveAddress(session: Session, address: string, node: string): Promise<void> {
  const body = { Node: node }
  printResult(session, await session.client.call('POST /mesh/addresses/{}/move', address, { body }))
}

const removeAddresses = (session: Session, addresses: readonly string[]): Promise<void> =>
  removeEach(addresses, session, (address) =>
    session.client.call('DELETE /mesh/addresses/{}', address),
  )

const columns = {
  Address: 'ADDRESS',
  Holder: 'HOLDER',
  Candidates: 'CANDIDATES',
  Since: 'SINCE',
  Reason: 'REASON',
}

async function listAddresses({ client, io }: Session, flags: ListingOptions): Promise<void> {
  const rows = (await client.call('GET /mesh/addresses')).map((report) => {
    const { Address, Status, SinceMs, Reason } = report
    const fields = {
      ID: Address,
      Name: Address,
      Address,
      Status,
      Holder: report.Holders.join(','),
      Candidates: report.Candidates.join(','),
      Constraints: report.Constraints.join(','),
      Since: SinceMs === undefined ? '' : `${humanDuration(io.nowMs() - SinceMs)} ago`,
      Reason,
    }
    return { fields }
  })
  printListing(io, columns, rows, flags)
}
