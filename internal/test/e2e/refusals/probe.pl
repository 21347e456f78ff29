# SPDX-License-Identifier: Apache-2.0
# Prints the code of each step; see ../refusals_test.go.

use strict;
use warnings;
use Net::ZooKeeper qw(:node_flags :acls);

$| = 1;
my $client;
while (my ($op, $path, $size) = splice(@ARGV, 0, 3)) {
    my $data = 'x' x $size;
    if ($op eq 'connect') {
        $client = Net::ZooKeeper->new($path, session_timeout => 30000);
    } elsif ($op eq 'set') {
        $client->set($path, $data);
    } elsif ($op eq 'watch') {
        $client->get($path, watch => $client->watch());
    } else {
        $client->create($path, $data, flags => $op eq 'ephemeral' ? ZOO_EPHEMERAL : 0, acl => ZOO_OPEN_ACL_UNSAFE);
    }
    print $client->get_error(), "\n";
}
