# Responds to every request with the title and the notes in the database.
use strict;
use IO::Socket::INET;

chomp($ENV{PGPASSWORD} = `cat /run/secrets/db_password`);
my $server = IO::Socket::INET->new(LocalPort => 8000, Listen => 128, ReuseAddr => 1) or die $!;
$SIG{CHLD} = 'IGNORE';

while (1) {
  my $client = $server->accept or next;
  next if fork;
  $SIG{CHLD} = 'DEFAULT';
  defined <$client> or exit;
  while (<$client>) { last if /^\r?$/ }
  my $body = "$ENV{TITLE}\n" . `psql -Atc 'SELECT text FROM notes ORDER BY id'`;
  my $status = $? == 0 ? '200 OK' : '503 Service Unavailable';
  print $client "HTTP/1.0 $status\r\nContent-Length: ", length $body, "\r\n\r\n", $body;
  exit;
}
