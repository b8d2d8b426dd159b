#!/bin/sh -e
# Creates a payload with the server on a port: `./make.sh 6379 > redis-7.0`, or `./make.sh 6379 small > redis-8.6-small`, which is
# not compressed and has idempotent ids. `../src/tests/fixtures.rs` checks their contents.
port=$1

entries() {
    number=1
    for i in $(seq 1 300); do
        number=$((i % 40 ? number * -3 : 1))
        if [ $((i % 10)) = 0 ]; then
            echo "XADD s $i-$((i % 3)) i $i other text-$i"
        else
            echo "XADD s $i-$((i % 3)) number $number text text-$i"
        fi
    done
    for length in 63 64 4095 4096 16378; do
        echo "XADD s 301-$length number 0 text $(printf "%${length}s" | tr ' ' x)"
    done
}

groups() {
    echo 'XGROUP CREATE s new $'
    echo 'XGROUP CREATE s old 0'
    echo 'XREADGROUP GROUP old alice COUNT 30 STREAMS s >'
    echo 'XREADGROUP GROUP old 42 COUNT 3 STREAMS s >'
    echo 'XREADGROUP GROUP old idle STREAMS s 0'
    echo 'XACK s old 105-0 106-1'
    echo 'XCLAIM s old 42 0 107-2 TIME 1000000 RETRYCOUNT 7'
}

large() {
    entries
    echo 'XTRIM s MAXLEN ~ 205'
    echo 'XDEL s 101-2 150-0 151-1 300-0'
    groups
    echo 'XDEL s 110-2'
}

small() {
    echo 'CONFIG SET rdbcompression no'
    for i in 1 2 3 4 5 6; do
        echo "XADD s $i-1 f $i"
    done
    echo 'XADD s 7-1 g -1 h 100000'
    echo 'XADD s IDMP producer id * f v'
    echo 'XADD s IDMP producer id * f v'
    echo 'XDEL s 2-1'
    echo 'XGROUP CREATE s g 0'
    echo 'XREADGROUP GROUP g alice COUNT 3 STREAMS s >'
}

{
    echo 'CONFIG SET stream-node-max-entries 20'
    echo 'CONFIG SET stream-node-max-bytes 100000'
    echo 'DEL s'
    "${2:-large}"
} | redis-cli -p "$port" > /dev/null
redis-cli -p "$port" DUMP s | head -c -1
redis-cli -p "$port" CONFIG SET rdbcompression yes > /dev/null
