# How the suites reach the sink: see contributing/testing.md.
case $1 in
yaml) echo "{sample: '$ADDR'}" ;;
serve)
  exec perl -MIO::Socket::INET -e '
    $SIG{PIPE} = "IGNORE";
    open OUT, ">>out.txt" or die $!;
    $server = IO::Socket::INET->new(LocalAddr => $ENV{ADDR}, Listen => 64, ReuseAddr => 1) or die $!;
    while ($client = $server->accept) {
      /\n/ and syswrite OUT, $_ while <$client>;
      print $client ".";
      close $client;
    }'
  ;;
read) cat out.txt ;;
esac
